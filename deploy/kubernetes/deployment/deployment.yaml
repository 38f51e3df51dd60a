# For a program with StorageNone. A pod's files end with the pod. ../common/pod.yaml adds the pods' settings.
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  replicas: 3 # Scale here, because each "kubectl apply" would undo a "kubectl scale".
  # Start one new pod, and stop an old one only when the new one is ready. The defaults replace a quarter at a time.
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    spec:
      terminationGracePeriodSeconds: 50
      automountServiceAccountToken: false
      containers:
        - name: app
          env:
            - {name: JOIN_ADDR, value: "app-nodes:8080"}
            # Three new pods that find no cluster form one. Keep this above half of the pods, or remove it afterwards.
            - {name: BOOTSTRAP_EXPECT, value: "3"}
      volumes: [{name: data, emptyDir: {}}] # the node's identity and Raft log
