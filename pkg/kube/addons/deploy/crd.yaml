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
    - {name: Kept, type: string, jsonPath: .status.keptNames}
    schema:
      openAPIV3Schema:
        type: object
        description: An Addon is the state of a file in a server's manifests directory, or of an add-on. A HelmChart has one while objects that left its release are kept.
        properties:
          spec:
            type: object
            properties:
              source: {type: string, description: The path of the file.}
          status:
            type: object
            properties:
              state: {type: string, description: "Applying, Applied, Failed, or Removed if a file with an error or a warning is gone, or has left a bundle."}
              error: {type: string}
              warnings:
                type: array
                description: What the API server said about the objects that it accepted.
                items:
                  type: object
                  properties:
                    object: {type: object, additionalProperties: {type: string}}
                    text: {type: string}
              node: {type: string, description: The server whose file has the error or the warnings.}
              objects:
                type: array
                description: The objects that are deleted when they leave the file, unless they hold data.
                items: {type: object, additionalProperties: {type: string}}
              kept:
                type: array
                description: The objects that have left the file or chart, and that Cairn has not deleted.
                items:
                  type: object
                  properties:
                    object: {type: object, additionalProperties: {type: string}}
                    reason: {type: string, description: Why Cairn has kept the object.}
                    remove: {type: string, description: The command that deletes the object.}
              keptNames: {type: string, description: The kept objects in one line.}
