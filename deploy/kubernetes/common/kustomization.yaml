# What the StatefulSet and the Deployment share. Apply one of those two directories, and not this one.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [services.yaml, disruption.yaml, network.yaml]
patches: [{path: pod.yaml, target: {kind: StatefulSet|Deployment, name: app}}]
