apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster.local/data-dir: DATA_DIR
    cluster.local/generated-flags: "{\"cluster-cidr\":\"10.244.0.0/16\"}"
    cluster.local/options: "{\"added\":[\"--node-monitor-grace-period=20s\"],\"displaced\":[]}"
    cluster.local/program: PROGRAM
  labels:
    component: kube-controller-manager
    tier: control-plane
  name: kube-controller-manager
  namespace: kube-system
spec:
  containers:
  - command:
    - kube-controller-manager
    - --authentication-kubeconfig=/etc/kubernetes/controller-manager.conf
    - --authorization-kubeconfig=/etc/kubernetes/controller-manager.conf
    - --bind-address=127.0.0.1
    - --client-ca-file=/etc/kubernetes/pki/ca.crt
    - --cluster-cidr=10.244.0.0/16
    - --cluster-signing-cert-file=/etc/kubernetes/pki/ca.crt
    - --cluster-signing-key-file=/etc/kubernetes/pki/ca.key
    - --kubeconfig=/etc/kubernetes/controller-manager.conf
    - --leader-elect=true
    - --root-ca-file=/etc/kubernetes/pki/ca.crt
    - --secure-port=10257
    - --use-service-account-credentials=true
    - --node-monitor-grace-period=20s
    env:
    - name: RUST_LOG
      value: info,kube_client=off
    image: localhost/cluster
    imagePullPolicy: Never
    livenessProbe:
      failureThreshold: 8
      httpGet:
        host: "127.0.0.1"
        path: /healthz
        port: 10257
        scheme: HTTPS
      periodSeconds: 10
      timeoutSeconds: 15
    name: kube-controller-manager
    readinessProbe:
      failureThreshold: 8
      httpGet:
        host: "127.0.0.1"
        path: /readyz
        port: 10257
        scheme: HTTPS
      periodSeconds: 1
      timeoutSeconds: 15
    resources:
      requests:
        cpu: 100m
    volumeMounts:
    - mountPath: /etc/kubernetes/pki
      name: k8s-certs
      readOnly: true
    - mountPath: /etc/kubernetes/controller-manager.conf
      name: kubeconfig
      readOnly: true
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
      path: DATA_DIR/controller-manager.kubeconfig
    name: kubeconfig
