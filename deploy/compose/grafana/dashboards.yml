apiVersion: 1
providers:
  - name: Polder
    type: file
    options:
      path: /polder-dashboards
