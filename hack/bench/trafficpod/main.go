// Trafficpod is both ends of package traffic, in a pod of the benchmark.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"

	"github.com/cairn-os/cairn/hack/bench/traffic"
)

func main() {
	streams, streamsErr := net.Listen("tcp", fmt.Sprint(":", traffic.StreamPort))
	queries, queriesErr := net.ListenPacket("udp", fmt.Sprint(":", traffic.EchoPort))
	if err := errors.Join(streamsErr, queriesErr); err != nil {
		log.Fatal(err)
	}
	failed := make(chan error)
	go func() { failed <- traffic.ServeStreams(streams) }()
	go func() { failed <- traffic.ServeQueries(queries) }()
	go func() { failed <- http.ListenAndServe(fmt.Sprint(":", traffic.ControlPort), http.HandlerFunc(measure)) }()
	log.Fatal(<-failed)
}

func measure(w http.ResponseWriter, r *http.Request) {
	var load traffic.Load
	var rate float64
	err := json.NewDecoder(r.Body).Decode(&load)
	if err == nil {
		rate, err = load.Rate(r.Context())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprint(w, rate)
}
