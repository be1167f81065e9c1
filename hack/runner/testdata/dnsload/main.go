// Command dnsload asks the DNS servers in its arguments for a Service, in turns, from four clients at once. As libc does, it
// uses a new socket for each query. It prints a line for each server.
package main

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const clients, rounds = 4, 2500

func main() {
	servers := os.Args[1:]
	times := make([][]time.Duration, len(servers))
	var mu sync.Mutex
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for range rounds {
				for i, server := range servers {
					query := new(dns.Msg).SetQuestion("kubernetes.default.svc.cluster.local.", dns.TypeA)
					if answer, took, err := new(dns.Client).Exchange(query, server+":53"); err == nil && len(answer.Answer) == 1 {
						mu.Lock()
						times[i] = append(times[i], took)
						mu.Unlock()
					}
				}
			}
		})
	}
	all.Wait()
	for i, t := range times {
		fmt.Printf("%s: %d of %d lost", servers[i], clients*rounds-len(t), clients*rounds)
		if slices.Sort(t); len(t) > 0 {
			fmt.Printf(", median %d µs, 99th percentile %d µs", t[len(t)/2].Microseconds(), t[len(t)*99/100].Microseconds())
		}
		fmt.Println()
	}
}
