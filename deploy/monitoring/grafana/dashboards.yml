apiVersion: 1
providers:
  - {name: quartet, folder: Quartet, type: file, options: {path: /var/lib/grafana/dashboards}}
