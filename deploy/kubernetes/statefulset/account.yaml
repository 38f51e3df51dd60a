# After SIGTERM, a pod reads its StatefulSet to learn whether it will return, and itself for the end of its grace period.
apiVersion: v1
kind: ServiceAccount
metadata: {name: app}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: app}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [app], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [get]} # A role cannot name "the pod that asks".
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: app}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: app}
subjects: [{kind: ServiceAccount, name: app}]
