package speed

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
)

// primaryRoutes returns the primaries with their keys.
func (s *System) primaryRoutes(ctx context.Context, w Workload, keys []string) (all []route, err error) {
	conn, err := s.dial(ctx, "tcp", s.SlotsAddr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ranges, err := redistest.NewConn(conn).Do("CLUSTER", "SLOTS")
	if err != nil || len(ranges.Items) == 0 {
		return nil, errors.Join(fmt.Errorf("CLUSTER SLOTS: %s", ranges), err)
	}
	owners := map[int]string{}
	for _, r := range ranges.Items {
		address := s.forwardingAddr(w, net.JoinHostPort(r.Items[2].Items[0].Text, r.Items[2].Items[1].Text))
		for slot := r.Items[0].Int(); slot <= r.Items[1].Int(); slot++ {
			owners[slot] = address
		}
	}
	for _, key := range keys {
		address := owners[int(partition.SlotOf([]byte(key)))]
		i := slices.IndexFunc(all, func(r route) bool { return r.address == address })
		if i < 0 {
			i = len(all)
			all = append(all, route{address: address})
		}
		all[i].keys = append(all[i].keys, key)
	}
	return all, nil
}

// forwardingAddr replaces a node's cluster port by another one, unless the workload measures that port. A failover on a
// busy machine then causes a warning in the report, and no MOVED that ends the run.
func (s *System) forwardingAddr(w Workload, address string) string {
	if s.cluster != nil && !w.isAtClusterPort {
		for _, n := range s.cluster.Nodes {
			if n.RedisClusterAddr == address {
				if w.IsDirect {
					return n.HTTP
				}
				return n.RedisAddr
			}
		}
	}
	return address
}

// redisCall returns a call that sends a pipeline. WAITAOF after its writes asks for the fsyncs of all three copies.
// The call compares the replies in its buffer: parsing them would cost about as much as Valkey's GET.
func (w Workload) redisCall(conn net.Conn, next func() string, value string) load.Call {
	out := redistest.NewConn(conn)
	in := bufio.NewReaderSize(conn, 8<<10+len(value))
	reply := []string{"+OK"}
	if w.IsRead {
		reply = []string{"$" + strconv.Itoa(len(value)), value}
	}
	lines := slices.Repeat(reply, w.Pipeline)
	if !w.IsRead {
		lines = append(lines, "*2", ":1", ":2")
	}
	return func(context.Context, int) error {
		for range w.Pipeline {
			switch {
			case w.IsRead:
				out.Send("GET", next())
			case w.hasTTL:
				out.Send("SET", next(), value, "EX", "3600")
			default:
				out.Send("SET", next(), value)
			}
		}
		if !w.IsRead {
			out.Send("WAITAOF", "1", "2", "0")
		}
		if err := out.Flush(); err != nil {
			return err
		}
		return expectLines(in, lines)
	}
}

func expectLines(in *bufio.Reader, lines []string) error {
	for _, want := range lines {
		got, err := in.ReadSlice('\n')
		if err != nil {
			return err
		}
		if len(got) != len(want)+2 || string(got[:len(want)]) != want {
			if want == ":2" {
				return fmt.Errorf("WAITAOF returned %q, want 2 replicas: a replica fell out of sync", got)
			}
			return fmt.Errorf("got the reply %.200q, want %.20q", got, want)
		}
	}
	return nil
}
