// Package controlapi is how a server's operator asks the control plane: for the state of the cluster, for the tokens that let machines
// join, for new CAs, and for client configurations. It speaks HTTP/1.1 with JSON bodies on a unix socket that only root may open.
// This package has the messages and a client. The server is pkg/kube/control.
//
//	GET    /v1/cluster       Cluster
//	GET    /v1/workloads     problem.List; see package inspect
//	GET    /v1/certificates  []Certificate of this server
//	GET    /v1/rotation      Rotation
//	POST   /v1/rotation      RotationRequest; Rotation
//	GET    /v1/tokens        []Token, without their texts
//	POST   /v1/tokens        TokenRequest; Token with its text
//	GET    /v1/tokens/{id}   Token with its text
//	DELETE /v1/tokens/{id}
//	POST   /v1/kubeconfig    KubeconfigRequest; the configuration as YAML
//	GET    /v1/kubeconfig    []Kubeconfig
//	POST   /v1/kubeconfig/revoke  RevokeRequest; []Kubeconfig
//
// Every answer that is not a success has a Problem as its body.
package controlapi
