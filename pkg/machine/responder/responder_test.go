package responder

import (
	"errors"
	"net"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/discovery"
)

// TestSameNumbers compares what package discovery cannot import.
func TestSameNumbers(t *testing.T) {
	if discovery.OutsideGroup != firewall.Outside {
		t.Error("the packages discovery and firewall differ in the group of interfaces")
	}
}

func TestOnlyQueries(t *testing.T) {
	conn, err := listen(t.Context(), "udp4")
	if err != nil {
		t.Skip("this machine does not share the port:", err)
	}
	defer conn.Close()
	sender, err := net.Dial("udp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(discovery.Port)))
	if err != nil {
		t.Fatal(err)
	}
	defer sender.Close()
	query := new(dns.Msg).SetQuestion("hub.local.", dns.TypeA)
	answer := &dns.Msg{MsgHdr: dns.MsgHdr{Response: true}, Answer: []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: "a.local.", Rrtype: dns.TypeTXT}}}}
	for _, m := range []*dns.Msg{answer, query} {
		if err := (&dns.Conn{Conn: sender}).WriteMsg(m); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	packet := make([]byte, 512)
	n, _, err := conn.ReadFrom(packet)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Skip("another responder of this machine has got the packets")
	}
	var got dns.Msg
	if err := errors.Join(err, got.Unpack(packet[:n])); err != nil || got.Response {
		t.Errorf("the first packet is %v, %v; want the query", &got, err)
	}
}
