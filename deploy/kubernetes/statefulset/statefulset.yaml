# For a program with data. Each pod keeps its name and its volume. ../common/pod.yaml adds the pods' settings.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app}
spec:
  replicas: 3 # Keep this up to date. Before it falls, the surplus nodes must leave; see docs/deployment.md.
  serviceName: app-nodes
  # No pod is ready without a quorum, so the default, which waits for each pod in turn, would never start the second.
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}} # Size it for your data.
