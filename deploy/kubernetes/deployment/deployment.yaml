# For a program with StorageNone. A pod's files end with the pod. ../common/pod.yaml adds the pods' settings.
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  replicas: 3
  # Start one new pod, and stop an old one only when the new one is ready. The defaults replace a quarter at a time.
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    spec:
      volumes: [{name: data, emptyDir: {}}] # the node's identity and Raft log
