# Create the Secrets first; see docs/INSTALLING.md#kubernetes. Then: kubectl apply -k packaging/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - nodes.yaml
  - gateway.yaml
  # - backup.yaml
images:
  # Replace the name and the tag with those of the image that you built and pushed.
  - name: unkai
    newName: registry.example.com/unkai
    newTag: VERSION
