# A cluster of three members, with autoscaled gateways. README.md lists the requirements.
#
#   kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quartet
resources: [namespace.yaml, members.yaml, gateways.yaml, network.yaml]
images:
  - name: quartet
    newTag: latest
labels:
  - pairs: {app.kubernetes.io/part-of: quartet}
