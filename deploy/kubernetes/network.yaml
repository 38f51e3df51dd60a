# Cluster nodes can reach each other on all ports. Other pods in this namespace can reach only the
# HTTP and key-value ports, which clients and Prometheus use.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: kv}
spec:
  podSelector: {matchLabels: {app: kv}}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: kv}}}]
    - from: [{podSelector: {}}]
      ports: [{port: http}, {port: kv}]
  egress:
    - to: [{podSelector: {matchLabels: {app: kv}}}]
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
