# What page.py looks at: a healthy workload, and several that are not.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: localhost/demo}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: db
  namespace: shop
  labels: {app: db}
  annotations: {note: "<img id=injected src=x>"}
spec:
  nodeSelector: {disk: ssd}
  containers: [{name: db, image: localhost/demo, command: [sh, -c, 'echo "<img id=injected src=x>"; tick']}]
---
apiVersion: v1
kind: Pod
metadata: {name: report, namespace: shop}
spec:
  nodeSelector: {disk: ssd}
  containers: [{name: report, image: localhost/demo, resources: {requests: {cpu: "900"}}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mailer, namespace: shop}
spec:
  selector: {matchLabels: {app: mailer}}
  template:
    metadata: {labels: {app: mailer}}
    spec: {nodeSelector: {disk: ssd}, containers: [{name: mailer, image: localhost/demo, command: [sh, -c, "exit 1"]}]}
---
apiVersion: v1
kind: Secret
metadata: {name: db, namespace: shop}
stringData: {password: example}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db, namespace: shop}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: 5432}]}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: offers.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {plural: offers, kind: Offer}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {slogan: {type: string}}}}
    additionalPrinterColumns: [{name: Slogan, type: string, jsonPath: .slogan}]
