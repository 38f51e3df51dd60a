# The headless Service gives each pod a DNS name, such as kv-0.kv-nodes. kv-nodes resolves to all
# pods.
apiVersion: v1
kind: Service
metadata: {name: kv-nodes}
spec:
  clusterIP: None
  # Nodes look each other up before they are ready. Without this setting, a name resolves only once its
  # pod is ready. The cluster still forms, but more slowly.
  publishNotReadyAddresses: true
  selector: {app: kv}
  ports: [{name: http, port: 8080}, {name: kv, port: 8180}]
---
# The Service for clients. It routes to ready pods, and any pod can handle any request.
apiVersion: v1
kind: Service
metadata: {name: kv}
spec:
  selector: {app: kv}
  ports: [{name: http, port: 8080}, {name: kv, port: 8180}]
