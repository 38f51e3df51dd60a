# Set your image, create the Secret (see docs/kubernetes.md), and run "kubectl apply -k" on this directory.
# To rename the application, edit all files. With namePrefix, its pods would still join the cluster of the old name.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [statefulset.yaml, account.yaml]
components: [../common]
images: [{name: app, newName: registry.example.com/app, newTag: "1"}]
