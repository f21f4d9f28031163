# The cases of `bench growth`. The objects under `once` are created before the measurement. Those under `each` are
# created `count` times, and in a second run ten times as often; those under `each_hundred` once in a hundred times,
# and those under `then_each` after all others. The objects under `then_each` and `each` are then deleted.
# $N is the repetition's number, $HUNDRED that divided by 100, and $IP an address of its own. A `status` is written
# after the object is created. `flags` are passed to `cluster`, whose demo runs pods in the namespace `default`.
cases:
- name: config-maps
  count: 200
  each:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: c$N, namespace: default}, data: {a: b}}
  - {apiVersion: v1, kind: Secret, metadata: {name: c$N, namespace: default}, stringData: {a: b}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: c$N, namespace: default}}
  - {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: c$N, namespace: default}}
- name: namespaces
  count: 100
  each:
  - {apiVersion: v1, kind: Namespace, metadata: {name: n$N}}
  - {apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: n$N}, spec: {hard: {pods: "10"}}}
  - {apiVersion: v1, kind: LimitRange, metadata: {name: l, namespace: n$N}, spec: {limits: [{type: Container, max: {cpu: "1"}}]}}
- name: nodes
  count: 200
  each:
  - {apiVersion: v1, kind: Node, metadata: {name: n$N}, status: {addresses: [{type: InternalIP, address: $IP}]}}
  - {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n$N}, spec: {drivers: []}}
- name: daemon-pods
  count: 100
  once:
  - {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: d, namespace: default}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {nodeSelector: {a: b}, tolerations: [{operator: Exists}], containers: [{name: c, image: i}]}}}}
  each:
  - {apiVersion: v1, kind: Node, metadata: {name: n$N, labels: {a: b}}, status: {allocatable: {pods: "10"}}}
- name: pending-pods
  count: 200
  each:
  - {apiVersion: v1, kind: Pod, metadata: {name: p$N, namespace: default}, spec: {nodeSelector: {a: b}, containers: &containers [{name: c, image: i}]}}
- name: pods-under-quota
  count: 200
  each_hundred: &nodes [{apiVersion: v1, kind: Node, metadata: {name: n$HUNDRED}}]
  once:
  - {apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: default}, spec: {hard: {pods: 1M}}, status: {hard: {pods: 1M}, used: {pods: "0"}}}
  each:
  - &pod
    apiVersion: v1
    kind: Pod
    metadata: {name: p$N, namespace: default, labels: &labels {all: "yes", app: a$N}}
    spec: {nodeName: n$HUNDRED, containers: *containers}
    status: {phase: Running, podIP: $IP, conditions: [{type: Ready, status: "True"}]}
- name: endpoints
  count: 200
  each_hundred: *nodes
  once:
  - &service {apiVersion: v1, kind: Service, metadata: {name: s, namespace: default}, spec: {selector: {all: "yes"}, ports: &ports [{port: 80}]}}
  each: [*pod]
- name: headless-endpoints
  count: 200
  each_hundred: *nodes
  once:
  - {apiVersion: v1, kind: Service, metadata: {name: s, namespace: default}, spec: {clusterIP: None, selector: {all: "yes"}, ports: *ports}}
  each: [*pod]
- name: endpoint-slices
  count: 200
  once:
  - {apiVersion: v1, kind: Service, metadata: {name: s, namespace: default}, spec: {ports: *ports}}
  - {apiVersion: v1, kind: Service, metadata: {name: h, namespace: default}, spec: {clusterIP: None, ports: *ports}}
  each:
  - {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s$N, namespace: default, labels: {kubernetes.io/service-name: s}}, addressType: IPv4, ports: *ports, endpoints: [{addresses: [$IP]}]}
  - {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: h$N, namespace: default, labels: {kubernetes.io/service-name: h}}, addressType: IPv4, ports: *ports, endpoints: [{addresses: [$IP]}]}
- name: services
  count: 100
  each_hundred: *nodes
  each:
  - {apiVersion: v1, kind: Service, metadata: {name: s$N, namespace: default}, spec: {selector: *labels, ports: *ports}}
  - *pod
- name: mirrored-endpoints
  count: 100
  each:
  - {apiVersion: v1, kind: Service, metadata: {name: s$N, namespace: default}, spec: {ports: *ports}}
  - {apiVersion: v1, kind: Endpoints, metadata: {name: s$N, namespace: default}, subsets: [{addresses: [{ip: $IP}], ports: *ports}]}
- name: service-cidrs
  count: 100
  each:
  - {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: c$N}, spec: {cidrs: ["fd00:1:1$N::/112"]}}
- name: load-balancers
  count: 100
  flags: [--load-balancer-cidr=10.112.0.0/16]
  each:
  - {apiVersion: v1, kind: Service, metadata: {name: s$N, namespace: default}, spec: {type: LoadBalancer, ports: *ports}}
- name: network-policies
  count: 200
  each:
  - {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p$N, namespace: default}, spec: {podSelector: {}, ingress: [{from: [{podSelector: {matchLabels: *labels}}], ports: *ports}]}}
- name: ingresses
  count: 200
  once: [*service]
  each:
  - {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i$N, namespace: default}, spec: {rules: [{host: h$N.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: s, port: {number: 80}}}}]}}]}}
- name: http-routes
  count: 200
  flags: [--gateway-api]
  once:
  - *service
  - {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: g, namespace: default}, spec: {gatewayClassName: cluster, listeners: [{name: http, port: 80, protocol: HTTP}]}}
  each:
  - {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: r$N, namespace: default}, spec: {parentRefs: [{name: g}], hostnames: [h$N.example.com], rules: [{backendRefs: [{name: s, port: 80}]}]}}
- name: other-routes
  count: 50
  flags: [--gateway-api]
  once:
  - *service
  - apiVersion: gateway.networking.k8s.io/v1
    kind: Gateway
    metadata: {name: g, namespace: default}
    spec:
      gatewayClassName: cluster
      allowedListeners: {namespaces: {from: Same}}
      listeners:
      - {name: http, port: 80, protocol: HTTP}
      - {name: tls, port: 8443, protocol: TLS, tls: {mode: Passthrough}}
      - {name: tcp, port: 8000, protocol: TCP}
      - {name: udp, port: 8000, protocol: UDP}
  each:
  - {apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: &route {name: r$N, namespace: default}, spec: &hosts {parentRefs: [{name: g}], hostnames: [h$N.example.com], rules: &backends [{backendRefs: [{name: s, port: 80}]}]}}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: TLSRoute, metadata: *route, spec: *hosts}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: TCPRoute, metadata: *route, spec: {parentRefs: [{name: g}], rules: *backends}}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: UDPRoute, metadata: *route, spec: {parentRefs: [{name: g}], rules: *backends}}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: ListenerSet, metadata: *route, spec: {parentRef: {name: g}, listeners: [{name: http, port: 80, protocol: HTTP, hostname: l$N.example.com}]}}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: BackendTLSPolicy, metadata: *route, spec: {targetRefs: [{group: "", kind: Service, name: s$N}], validation: {hostname: example.com, wellKnownCACertificates: System}}}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: ReferenceGrant, metadata: *route, spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: n$N}], to: [{group: "", kind: Service}]}}
  - {apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: c$N}, spec: {controllerName: example.com/none}}
- name: gateways
  count: 20
  flags: [--gateway-api]
  each:
  - {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: g$N, namespace: default}, spec: {gatewayClassName: cluster, listeners: [{name: http, port: 80, protocol: HTTP, hostname: h$N.example.com}]}}
- name: workloads
  count: 100
  each_hundred: *nodes
  each:
  - *pod
  - {apiVersion: apps/v1, kind: Deployment, metadata: {name: w$N, namespace: default}, spec: {replicas: 0, selector: &selector {matchLabels: {workload: w$N}}, template: &template {metadata: {labels: {workload: w$N}}, spec: {nodeSelector: {a: b}, containers: *containers}}}}
  - {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: s$N, namespace: default}, spec: {replicas: 0, selector: *selector, template: *template}}
  - {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: d$N, namespace: default}, spec: {selector: *selector, template: *template}}
- name: jobs
  count: 100
  each:
  - {apiVersion: batch/v1, kind: Job, metadata: {name: j$N, namespace: default}, spec: &job {template: {spec: {restartPolicy: Never, nodeSelector: {a: b}, containers: *containers}}}}
  - {apiVersion: batch/v1, kind: CronJob, metadata: {name: j$N, namespace: default}, spec: {schedule: "0 0 1 1 *", jobTemplate: {spec: *job}}}
- name: autoscalers
  count: 100
  each:
  - {apiVersion: v1, kind: ReplicationController, metadata: {name: w$N, namespace: default}, spec: {template: *template}}
  - {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: w$N, namespace: default}, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: v1, kind: ReplicationController, name: w$N}}}
- name: disruption-budgets
  count: 200
  each_hundred: *nodes
  each:
  - {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b$N, namespace: default}, spec: {minAvailable: 1, selector: {matchLabels: *labels}}}
  - *pod
- name: volumes
  count: 100
  each:
  - &volume {apiVersion: v1, kind: PersistentVolume, metadata: {name: v$N}, spec: {storageClassName: static, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: example.com, volumeHandle: v$N}}}
  - &claim {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c$N, namespace: default}, spec: {storageClassName: static, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- name: spare-volumes
  count: 100
  each_hundred: *nodes
  each: [*volume, *pod]
  then_each: [*claim]
- name: waiting-claims
  count: 100
  each: [*claim]
  then_each: [*volume]
- name: attachments
  count: 100
  each:
  - {apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: a$N}, spec: {attacher: example.com, nodeName: n$N, source: {persistentVolumeName: v$N}}}
  - {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: c$N, namespace: default}, storageClassName: static, capacity: 1Gi}
  - {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: c$N}, driverName: example.com, parameters: {a: b}}
- name: classes
  count: 100
  each:
  - {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: c$N}, provisioner: example.com/none}
  - {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: c$N}, spec: {}}
  - {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: c$N}, value: 1}
  - {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: c$N}, handler: none}
  - {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: c$N}, spec: {controller: example.com/none}}
  - {apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: c$N}, spec: {}}
- name: devices
  count: 200
  each:
  - {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: s$N}, spec: {driver: example.com, allNodes: true, pool: {name: p$N, generation: 1, resourceSliceCount: 1}, devices: [{name: d}]}}
  - {apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: c$N, namespace: default}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: c}}]}}}
- name: device-taints
  count: 100
  each:
  - {apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, metadata: {name: r$N}, spec: {deviceSelector: {pool: p$N}, taint: {key: example.com/a, effect: NoSchedule}}}
  - {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: t$N, namespace: default}, spec: {spec: {devices: {}}}}
- name: certificate-requests
  count: 200
  each:
  - {apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: r$N}, spec: {signerName: kubernetes.io/kube-apiserver-client, usages: [client auth], request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QmRUQXFNQVVHQXl0bGNBTWhBT1NaSndtSWNUKzB0UmZycVEyRApVTGxlYTlLTWRjaG9VTmV1dFQ3OFpGU2dvQUF3QlFZREsyVndBMEVBdFloa3JENEJoSURLVjVsWWs0UGpYekVPCnRvdER4YzFTMEovU0hkT3FDTE9KbXJkOTQ2Z2QyL1dZZElyMmlVZS9MZzBkTHVmRHAxZG02bElsNWZad0NnPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==}}
- name: roles
  count: 200
  each:
  - {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: r$N, namespace: default}, rules: &rules [{apiGroups: [example.com], resources: [r$N], verbs: [get]}]}
  - {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: r$N, namespace: default}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r$N}, subjects: &subjects [{kind: User, name: u$N}]}
- name: cluster-roles
  count: 200
  each:
  - {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r$N}, rules: *rules}
  - {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: r$N}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: r$N}, subjects: *subjects}
- name: aggregated-roles
  count: 100
  each:
  - {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r$N, labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}}, rules: *rules}
- name: crds
  count: 100
  each:
  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: things$N.g$N.example.com}
    spec:
      group: g$N.example.com
      scope: Namespaced
      names: {plural: things$N, kind: Thing$N}
      versions: &versions [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
  - apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: things$N.example.com}
    spec: {group: example.com, scope: Namespaced, names: {plural: things$N, kind: Thing$N}, versions: *versions}
- name: api-services
  count: 50
  each:
  - {apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.g$N.example.com}, spec: {group: g$N.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {name: none, namespace: default}}}
- name: webhooks
  count: 100
  each:
  - apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingWebhookConfiguration
    metadata: {name: w$N}
    webhooks: &webhooks
    - name: w.example.com
      admissionReviewVersions: [v1]
      sideEffects: None
      clientConfig: {service: {name: none, namespace: default}}
      rules: &match [{apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [r$N]}]
  - {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: w$N}, webhooks: *webhooks}
- name: admission-policies
  count: 100
  each:
  - {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: p$N}, spec: {matchConstraints: {resourceRules: *match}, validations: [{expression: "object.metadata.name != 'n$N'"}]}}
  - {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: p$N}, spec: {policyName: p$N, validationActions: [Deny]}}
- name: mutating-policies
  count: 100
  each:
  - {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicy, metadata: {name: p$N}, spec: {matchConstraints: {resourceRules: *match}, reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/a$N'}]"}}]}}
  - {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicyBinding, metadata: {name: p$N}, spec: {policyName: p$N}}
- name: flow-schemas
  count: 50
  each:
  - {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: l$N}, spec: {type: Limited, limited: {nominalConcurrencyShares: 0, limitResponse: {type: Reject}}}}
  - {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: f$N}, spec: {priorityLevelConfiguration: {name: l$N}, rules: [{subjects: [{kind: User, user: {name: u$N}}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/none]}]}]}}
