// Package store keeps Kubernetes' state. It is an etcd-compatible key-value store with history, watches and leases, and its rows
// are in a dqlite database.
//
// [Backend] implements [Source] on one table. [Server] serves it through kine's etcd front. The dqlite member, which
// needs cgo, is package member. DESIGN.md describes the schema, each operation, and what a crash can leave.
package store
