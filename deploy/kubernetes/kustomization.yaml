# Create the Secrets (see docs/kubernetes.md), then run: kubectl apply -k deploy/kubernetes
# Use this as a Kustomize base: set your own image, and patch the rest as needed.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, statefulset.yaml, disruption.yaml, network.yaml]
images:
  - name: clusterkit-tableserver # built by scripts/image.sh; set newName to the image in your registry
    newTag: latest
