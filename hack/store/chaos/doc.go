// Package chaos breaks a store of several nodes while clients use it. Package consistency then checks what the clients saw.
//
// One number, the seed, determines a run: which faults come when, and what each client asks for in which order. How the two meet
// depends on the machine, so run a seed that failed more than once. A failed run leaves its records in /tmp/cairn-chaos or
// CAIRN_CHAOS_OUTPUT. With CAIRN_CHAOS_KEEP=1 every run does.
//
// Package machines provides the nodes' programs, networks, disks and clocks. A Target says how to start a program as one of
// several nodes: the store itself, or the etcd that proves the checker.
//
//	./build.sh test release --lane unit
//	CAIRN_CHAOS_SEED=17 CAIRN_CHAOS_RUNS=1 ./build.sh test --run TestClusterWhole
package chaos
