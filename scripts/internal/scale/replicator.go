package scale

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A frame is a request or a response, of about the size of a PUT. Its first byte is its kind.
type frame [200]byte

const (
	kindEcho      byte = iota // the server only responds
	kindStore                 // the server syncs the frame to its disk
	kindReplicate             // the server and its peers store the frame at the same time
	kindForward               // the first peer replicates the frame
)

// Replicator is a server that does the least that a write to three synced copies requires. Its latency is the floor
// that the modelled disks and links impose on such a write. Its fields are arguments.
type Replicator struct {
	File    string   `arg:"" help:"The file to write."`
	Address string   `arg:"" help:"The address to listen on."`
	Peers   []string `arg:"" help:"The addresses of the other replicators."`
}

// Run serves until ctx is done or a request fails.
func (r *Replicator) Run(ctx context.Context) error {
	// With O_DSYNC, each write includes an fdatasync. All go to the same place, so only the first allocates a block.
	file, err := os.OpenFile(r.File, os.O_CREATE|os.O_WRONLY|syscall.O_DSYNC, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	listener, err := net.Listen("tcp", r.Address)
	if err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, func() { listener.Close() })
	group.Go(func() error {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return err
			}
			context.AfterFunc(ctx, func() { conn.Close() })
			group.Go(func() error { return r.serve(conn, file) })
		}
	})
	return group.Wait()
}

func (r *Replicator) serve(conn net.Conn, file *os.File) error {
	peers := make([]link, len(r.Peers))
	for i, address := range r.Peers {
		peers[i].address = address
		defer peers[i].close()
	}

	for {
		var f frame
		_, err := io.ReadFull(conn, f[:])
		if err != nil {
			return err
		}

		switch f[0] {
		case kindStore:
			_, err = file.WriteAt(f[:], 0)
		case kindReplicate:
			err = replicate(f, file, peers)
		case kindForward:
			err = peers[0].call(kindReplicate)
		}
		if err != nil {
			return err
		}
		if _, err := conn.Write(f[:]); err != nil {
			return err
		}
	}
}

func replicate(f frame, file *os.File, peers []link) error {
	for i := range peers {
		if err := peers[i].send(kindStore); err != nil {
			return err
		}
	}
	_, err := file.WriteAt(f[:], 0)
	for i := range peers {
		err = errors.Join(err, peers[i].receive())
	}
	return err
}

// link is a connection to a replicator. It dials before its first request.
type link struct {
	address string
	conn    net.Conn
}

func (l *link) send(kind byte) (err error) {
	if l.conn == nil {
		if l.conn, err = net.DialTimeout("tcp", l.address, bench.RequestTimeout); err != nil {
			return err
		}
	}
	if err := l.conn.SetDeadline(time.Now().Add(bench.RequestTimeout)); err != nil {
		return err
	}
	f := frame{kind}
	_, err = l.conn.Write(f[:])
	return err
}

func (l *link) receive() error {
	_, err := io.ReadFull(l.conn, new(frame)[:])
	return err
}

func (l *link) call(kind byte) error {
	if err := l.send(kind); err != nil {
		return err
	}
	return l.receive()
}

func (l *link) close() {
	if l.conn != nil {
		l.conn.Close()
	}
}

// replicators are the processes of a Replicator in each zone, and their client.
type replicators struct {
	processes []*cluster.Process
	links     [zones]link
}

// start runs the command on each machine, and waits until all respond. The caller must call close, also after an error.
func (r *replicators) start(ctx context.Context, logs string, machines []*machine.Machine, command []string) error {
	// Each machine has its own network namespace, in which no store uses a privileged port.
	const port = "900"
	var addresses []string
	for _, m := range machines {
		addresses = append(addresses, net.JoinHostPort(m.Host, port))
	}

	for i, m := range machines {
		name := fmt.Sprint("replicator-", i+1)
		args := slices.Concat(m.Command(), command, []string{filepath.Join(m.Disk.Dir, name)}, addresses[i:], addresses[:i])
		p := &cluster.Process{Name: name, Log: filepath.Join(logs, name+".log"), Args: args}
		if err := p.Start(); err != nil {
			return err
		}
		r.processes = append(r.processes, p)
		r.links[i].address = addresses[i]
	}
	return r.connect(ctx)
}

func (r *replicators) connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return wait.Until(ctx, "the replicators respond", func(ctx context.Context) (err error) {
		for n := range zones {
			err = errors.Join(err, r.get(ctx, n))
		}
		return err
	})
}

func (r *replicators) get(_ context.Context, n int) error { return r.links[n%zones].call(kindEcho) }

// put forwards two of three writes, as a store does whose clients call each node in turn.
func (r *replicators) put(_ context.Context, n int) error {
	if n%zones == 0 {
		return r.links[0].call(kindReplicate)
	}
	return r.links[n%zones].call(kindForward)
}

func (r *replicators) close() {
	for _, p := range r.processes {
		p.Stop(0)
	}
	for i := range r.links {
		r.links[i].close()
	}
}
