apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster.local/data-dir: DATA_DIR
    cluster.local/generated-flags: "{\"authorization-mode\":\"Node,RBAC\",\"secure-port\":\"6443\",\"service-cluster-ip-range\":\"10.96.0.0/12\"}"
    cluster.local/options: "{\"added\":[\"--encryption-provider-config=/etc/kubernetes/pki/encryption.yaml\",\"--encryption-provider-config-reload-interval=2s\",\"--builtin-metrics\",\"--event-ttl=2h\",\"--wait-for-etcd\"],\"displaced\":[]}"
    cluster.local/program: PROGRAM
    cluster.local/proxy-variables: sha256-4f53cda1
  labels:
    component: kube-apiserver
    tier: control-plane
  name: kube-apiserver
  namespace: kube-system
spec:
  containers:
  - command:
    - kube-apiserver
    - --advertise-address=192.0.2.1
    - --authorization-mode=Node,RBAC
    - --client-ca-file=/etc/kubernetes/pki/ca.crt
    - --enable-bootstrap-token-auth=true
    - --etcd-servers=unix:///run/etcd/etcd.sock
    - --kubelet-client-certificate=/etc/kubernetes/pki/apiserver-kubelet-client.crt
    - --kubelet-client-key=/etc/kubernetes/pki/apiserver-kubelet-client.key
    - --proxy-client-cert-file=/etc/kubernetes/pki/front-proxy/front-proxy-client.crt
    - --proxy-client-key-file=/etc/kubernetes/pki/front-proxy/front-proxy-client.key
    - --requestheader-allowed-names=front-proxy-client
    - --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy/ca.crt
    - --secure-port=6443
    - --service-account-signing-key-file=/etc/kubernetes/pki/sa.key
    - --service-cluster-ip-range=10.96.0.0/12
    - --tls-cert-file=/etc/kubernetes/pki/apiserver.crt
    - --tls-private-key-file=/etc/kubernetes/pki/apiserver.key
    - --encryption-provider-config=/etc/kubernetes/pki/encryption.yaml
    - --encryption-provider-config-reload-interval=2s
    - --builtin-metrics
    - --event-ttl=2h
    - --wait-for-etcd
    env:
    - name: RUST_LOG
      value: info,kube_client=off
    image: localhost/cluster
    imagePullPolicy: Never
    livenessProbe:
      failureThreshold: 8
      httpGet:
        host: "127.0.0.1"
        path: /livez
        port: 6443
        scheme: HTTPS
      periodSeconds: 10
      timeoutSeconds: 15
    name: kube-apiserver
    readinessProbe:
      failureThreshold: 8
      httpGet:
        host: "127.0.0.1"
        path: /readyz
        port: 6443
        scheme: HTTPS
      periodSeconds: 1
      timeoutSeconds: 15
    resources:
      requests:
        cpu: 100m
    startupProbe:
      failureThreshold: 2147483647
      httpGet:
        host: "127.0.0.1"
        path: /livez
        port: 6443
        scheme: HTTPS
      periodSeconds: 1
      timeoutSeconds: 15
    volumeMounts:
    - mountPath: /etc/kubernetes/pki
      name: k8s-certs
      readOnly: true
    - mountPath: /run/etcd
      name: etcd-socket
      readOnly: false
  hostNetwork: true
  priority: 2000001000
  priorityClassName: system-node-critical
  securityContext:
    seccompProfile:
      type: RuntimeDefault
  volumes:
  - hostPath:
      path: DATA_DIR/pki
    name: k8s-certs
  - hostPath:
      path: DATA_DIR/etcd
    name: etcd-socket
