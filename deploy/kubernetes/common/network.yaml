# Protects the ports of ClusterKit. It restricts no outgoing traffic, so pods reach databases and the Kubernetes API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: app}
spec:
  podSelector: {matchLabels: {app: app}}
  policyTypes: [Ingress]
  ingress:
    # Anyone may reach your server, such as an ingress controller in another namespace. Add your other ports here.
    - ports: [{port: http}]
    # This namespace may reach the node's API. Add the namespaces of Prometheus and of Go clients.
    - from: [{podSelector: {}}]
      ports: [{port: api}]
    # The nodes reach each other on all ports.
    - from: [{podSelector: {matchLabels: {app: app}}}]
