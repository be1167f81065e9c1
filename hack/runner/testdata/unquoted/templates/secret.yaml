# The value needs quotes, so the installation fails.
apiVersion: v1
kind: Secret
metadata:
  name: from-chart
stringData:
  pin: {{ .Values.pin }}
