# After SIGTERM, a pod reads its StatefulSet to learn whether it will return, and itself for its grace period.
apiVersion: v1
kind: ServiceAccount
metadata: {name: app}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: app}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [app], verbs: [get]}
  # A role cannot name "the pod that asks". To hide other pods of the namespace, list app-0 and so on in resourceNames.
  - {apiGroups: [""], resources: [pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: app}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: app}
subjects: [{kind: ServiceAccount, name: app}]
