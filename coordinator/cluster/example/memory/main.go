// Command memory is a partitioned, replicated key-value server that keeps its data in memory.
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

func main() {
	id := flag.String("id", "", "name of this server")
	addr := flag.String("addr", "127.0.0.1:9001", "address for clients")
	peerAddr := flag.String("peer-addr", "127.0.0.1:9101", "address for the other servers")
	coordinators := flag.String("coordinators", "127.0.0.1:7081", "their addresses, with commas")
	flag.Parse()

	client, err := cluster.Join(context.Background(), cluster.Config{
		Application:  "shop",
		NodeID:       cluster.NodeID(*id),
		PeerAddr:     *peerAddr,
		Coordinators: strings.Split(*coordinators, ","),
		Storage:      &storage{},
		OnFenced:     func(err error) { log.Fatal(err) },
		Logger:       slog.Default(),
	})
	if err != nil {
		log.Fatal(err)
	}

	client.OnPartitionChange(func(partition string, copyFrom, copyTo *cluster.Node) {
		if copyFrom != nil { // otherwise the partition starts empty
			log.Printf("OnPartitionChange: %s copied from %s to %s", partition, copyFrom.ID, copyTo.ID)
		}
	})

	mux := http.NewServeMux()
	mux.HandleFunc("PUT /kv/{key}", func(w http.ResponseWriter, r *http.Request) {
		value, err := io.ReadAll(io.LimitReader(r.Body, cluster.MaxValueBytes+1))
		if err == nil {
			err = client.Put(r.Context(), r.PathValue("key"), value)
		}
		respond(w, http.StatusNoContent, nil, err)
	})
	mux.HandleFunc("GET /kv/{key}", func(w http.ResponseWriter, r *http.Request) {
		value, found, err := client.Get(r.Context(), r.PathValue("key"))
		status := http.StatusNotFound
		if found {
			status = http.StatusOK
		}
		respond(w, status, value, err)
	})

	server := http.Server{Addr: *addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func respond(w http.ResponseWriter, status int, value []byte, err error) {
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown): // the write may take effect
		http.Error(w, err.Error(), http.StatusGatewayTimeout)
	case errors.Is(err, cluster.ErrInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil: // the request had no effect, and may be retried
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		w.WriteHeader(status)
		_, _ = w.Write(value)
	}
}

// storage implements cluster.Storage. Calls for one partition never overlap.
type storage struct{ partitions sync.Map }

func (s *storage) values(partition string) map[string][]byte {
	values, _ := s.partitions.LoadOrStore(partition, map[string][]byte{})
	return values.(map[string][]byte)
}

func (s *storage) Get(partition, key string) ([]byte, bool, error) {
	value, found := s.values(partition)[key]
	return value, found, nil
}

func (s *storage) Apply(partition string, changes []cluster.Change) error {
	for _, c := range changes {
		if c.Deleted {
			delete(s.values(partition), c.Key)
		} else {
			s.values(partition)[c.Key] = c.Value
		}
	}
	return nil
}

func (s *storage) Scan(partition, from string, yield func(string, []byte) bool) error {
	values := s.values(partition)
	for _, key := range slices.Sorted(maps.Keys(values)) { // with many keys, use a B-tree
		if key >= from && !yield(key, values[key]) {
			break
		}
	}
	return nil
}

func (s *storage) Drop(partition string) error {
	s.partitions.Delete(partition)
	return nil
}
