# Set your image, create the Secrets (see docs/deployment.md), and run "kubectl apply -k" on this directory.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [statefulset.yaml]
components: [../common]
images: [{name: app, newName: registry.example.com/app, newTag: "1"}]
