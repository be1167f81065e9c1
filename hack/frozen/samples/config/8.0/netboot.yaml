cairn:
  install:
    cluster:
      - https://192.0.2.1:6443
    cluster_ca: abababababababababababababababababababababababababababababababab
