apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: addons.k3s.cattle.io}
spec:
  group: k3s.cattle.io
  scope: Namespaced
  names: {kind: Addon, plural: addons, singular: addon}
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Source, type: string, jsonPath: .spec.source}
    - {name: State, type: string, jsonPath: .status.state}
    - {name: Error, type: string, jsonPath: .status.error}
    schema:
      openAPIV3Schema:
        type: object
        description: An Addon is the state of a file in a server's manifests directory, or of a battery.
        properties:
          spec:
            type: object
            properties:
              source: {type: string, description: The path of the file.}
          status:
            type: object
            properties:
              state: {type: string, description: "Applying, Applied or Failed."}
              error: {type: string}
              objects:
                type: array
                description: The objects that are deleted when they leave the file.
                items: {type: object, additionalProperties: {type: string}}
