// Package clusterbench measures machines and clusters of Cairn beside vanilla Kubernetes: start, memory, disk writes,
// pods, the API's latency, and outages.
//
// Vanilla has the same version of Kubernetes from the same module, and etcd, containerd and the rest as the separate
// programs that their projects build, with the flags that kubeadm gives them.
//
// The machines of both run in namespaces of the build machine, with the same root tree, on the same bridge and disk,
// started by the same supervisor. Each has its own copy of the tree. Otherwise machines would share the memory pages of
// their programs, which real machines cannot.
//
// Vanilla gets every advantage. It has no pod network beyond its own node (two lines of CNI configuration) and no
// CoreDNS, its certificates exist before it starts, and each program starts at the moment when the one that it needs
// answers. For the outages, its nodes get routes to each other's pods.
package clusterbench
