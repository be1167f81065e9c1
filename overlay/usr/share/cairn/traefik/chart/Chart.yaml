apiVersion: v2
name: traefik
version: 1.0.0
description: Traefik as Cairn's ingress controller, with the common values of Traefik's own chart
