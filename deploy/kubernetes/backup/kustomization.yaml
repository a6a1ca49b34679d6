# A continuous backup of the cluster in the parent directory. ../README.md describes the secret that it needs.
#
#   kubectl apply -k deploy/kubernetes/backup
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quartet
resources: [backup.yaml]
images:
  - name: quartet
    newTag: latest
labels:
  - pairs: {app.kubernetes.io/part-of: quartet}
