cairn:
  cluster:
    offline_start: with-secrets
