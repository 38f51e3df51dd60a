# kubectl drain and cluster autoscalers evict one pod at a time, and wait until it is ready again.
# Rolling updates and kubectl delete ignore this budget.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # an unready pod must not block draining its machine
  selector: {matchLabels: {app: app}}
