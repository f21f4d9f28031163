apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster.local/data-dir: DATA_DIR
    cluster.local/options: "{\"added\":[\"--quota-reserve-bytes=67108864\",\"--quota-reserve-prefixes=/registry/masterleases/,/registry/core/serviceaccounts/kube-system/,/registry/core/pods/kube-system/,/registry/coordination.k8s.io/leases/kube-system/,/registry/serviceaccounts/kube-system/,/registry/pods/kube-system/,/registry/leases/kube-system/,/registry/core/events/default/cluster-health.\",\"--quota-backend-bytes=1073741824\"],\"displaced\":[]}"
    cluster.local/program: PROGRAM
  labels:
    component: etcd
    tier: control-plane
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://192.0.2.1:2379
    - --cert-file=/etc/kubernetes/pki/etcd/server.crt
    - --client-cert-auth=true
    - --data-dir=/var/lib/etcd
    - --key-file=/etc/kubernetes/pki/etcd/server.key
    - --listen-client-urls=https://127.0.0.1:2379,unix:///run/etcd/etcd.sock
    - --listen-metrics-urls=http://127.0.0.1:2381
    - --name=one
    - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
    - --quota-reserve-bytes=67108864
    - >-
      --quota-reserve-prefixes=/registry/masterleases/,/registry/core/serviceaccounts/kube-system/,/registry/core/pods/kube-system/,/registry/coordination.k8s.io/leases/kube-system/,/registry/serviceaccounts/kube-system/,/registry/pods/kube-system/,/registry/leases/kube-system/,/registry/core/events/default/cluster-health.
    - --quota-backend-bytes=1073741824
    env:
    - name: RUST_LOG
      value: info,kube_client=off
    - name: ETCDCTL_ENDPOINTS
      value: https://127.0.0.1:2379
    - name: ETCDCTL_CACERT
      value: /etc/kubernetes/pki/etcd/ca.crt
    - name: ETCDCTL_CERT
      value: /etc/kubernetes/pki/etcd/server.crt
    - name: ETCDCTL_KEY
      value: /etc/kubernetes/pki/etcd/server.key
    image: localhost/cluster
    imagePullPolicy: Never
    livenessProbe:
      failureThreshold: 8
      httpGet:
        host: "127.0.0.1"
        path: /livez
        port: 2381
        scheme: HTTP
      periodSeconds: 10
      timeoutSeconds: 15
    name: etcd
    readinessProbe:
      failureThreshold: 8
      httpGet:
        host: "127.0.0.1"
        path: /readyz
        port: 2381
        scheme: HTTP
      periodSeconds: 1
      timeoutSeconds: 15
    resources:
      requests:
        cpu: 100m
    volumeMounts:
    - mountPath: /var/lib/etcd
      name: etcd-data
      readOnly: false
    - mountPath: /etc/kubernetes/pki/etcd
      name: etcd-certs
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
      path: DATA_DIR/store
    name: etcd-data
  - hostPath:
      path: DATA_DIR/pki/etcd
    name: etcd-certs
  - hostPath:
      path: DATA_DIR/etcd
    name: etcd-socket
