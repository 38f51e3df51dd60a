# The Service for your clients and your Ingress. It routes to ready pods, and any pod can handle any request.
apiVersion: v1
kind: Service
metadata: {name: app}
spec:
  selector: {app: app}
  ports: [{name: http, port: 80, targetPort: http}]
---
# The name app-nodes resolves to all pods. Nodes and Go clients find the cluster by it.
apiVersion: v1
kind: Service
metadata: {name: app-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # The nodes must find each other before any of them can be ready.
  selector: {app: app}
  ports: [{name: api, port: 8080}]
