apiVersion: apps/v1
kind: Deployment
metadata: {name: steady}
spec:
  selector: {matchLabels: {steady: Deployment}}
  template:
    metadata: {labels: {steady: Deployment}}
    spec:
      containers: [{name: app, image: "localhost/stock/busybox:v1.34.0", command: [sh, -c, "true && sleep 1d"]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: steady}
spec:
  selector: {matchLabels: {steady: DaemonSet}}
  template:
    metadata: {labels: {steady: DaemonSet}}
    spec:
      containers: [{name: app, image: "localhost/stock/busybox:v1.34.0", command: [sh, -c, "true && sleep 1d"]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: steady}
spec:
  selector: {matchLabels: {steady: StatefulSet}}
  template:
    metadata: {labels: {steady: StatefulSet}}
    spec:
      containers: [{name: app, image: "localhost/stock/busybox:v1.34.0", command: [sh, -c, "true && sleep 1d"]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/stock/busybox:v1.34.0
          command: [sh, -c, "echo $STAGE | tee index.html && httpd -f"]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, clusterIP: 10.96.0.80, ports: [{port: 80}]}
