# The second half of a blue/green deployment: three pods, kv-green-0 to kv-green-2, that join the
# cluster of deploy/kubernetes. docs/kubernetes.md has the steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
  # New pods must only join. With a list of initial members, they could form a second cluster.
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: kv}
      spec:
        template:
          spec:
            containers:
              - name: node
                env:
                  - {name: INITIAL_MEMBERS, $patch: delete}
                  - {name: JOIN_ADDR, value: "kv-nodes:8080"}
  # The pods keep the label app: kv, so the Services, the network policy and the disruption budget
  # cover both colors.
  - target: {kind: StatefulSet, name: kv}
    patch: |
      - {op: replace, path: /metadata/name, value: kv-green}
      - {op: replace, path: /spec/selector/matchLabels/color, value: green}
      - {op: replace, path: /spec/template/metadata/labels/color, value: green}
