// Package imagecache lets a pod start on another machine while the registry of its image does not answer.
//
// Each server has a Cache. It keeps the images of the pods that may move, and offers them together with the images of its own archives.
// Each node has a Fallback, which asks the servers before a pull if the registry is silent.
//
// Agents are no source, for two reasons. containerd deletes the compressed layers that it has unpacked, so an agent cannot give what it
// runs. And an agent may be stolen, so nothing that it writes says what a tag means: a server asks the registry itself. It gives a node
// only the images of the pods that the scheduler has put there.
package imagecache
