# The CustomResourceDefinitions that Traefik needs and the list of its options,
# by their file in /usr/share/cairn/traefik. They come from Go modules; sum is
# as in a go.sum.
# Traefik's version is also in overlay/usr/share/cairn/traefik/values.yaml.
options.txt:
  module: github.com/traefik/traefik/v3@v3.7.23
  sum: h1:xxA7rDdhVdlxuNcvxBSfHx2WWzE32AwPQXoYcFGVi7s=
  files: docs/content/reference/install-configuration/configuration-options.md
traefik-crds.yaml:
  module: github.com/traefik/traefik/v3@v3.7.23
  sum: h1:xxA7rDdhVdlxuNcvxBSfHx2WWzE32AwPQXoYcFGVi7s=
  files: docs/content/reference/dynamic-configuration/kubernetes-crd-definition-v1.yml
gateway-crds.yaml:
  module: sigs.k8s.io/gateway-api@v1.6.3
  sum: h1:lKpJa5bGlraC/QeACvCpsHLdmO6y0iKfzVl6gzaFEYc=
  files: config/crd/standard/gateway.networking.k8s.io_[^v]*.yaml
