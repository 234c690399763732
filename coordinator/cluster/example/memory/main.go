// Command memory is a partitioned, replicated key-value server that keeps its data in memory.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/cluster/memstorage"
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
		Storage:      memstorage.New(),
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
	mux.HandleFunc("POST /kv/{key}/increment", func(w http.ResponseWriter, r *http.Request) {
		count, err := increment(r.Context(), client, r.PathValue("key"))
		respond(w, http.StatusOK, count, err)
	})

	server := http.Server{Addr: *addr, Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	log.Fatal(server.ListenAndServe())
}

// increment adds one to a decimal number, and returns the sum. It loses no increment of any other server.
func increment(ctx context.Context, client *cluster.Client, key string) (sum []byte, err error) {
	err = client.Update(ctx, key, func(value []byte, found bool) ([]byte, error) {
		n, err := strconv.ParseInt(string(value), 10, 64)
		if found && err != nil {
			return nil, fmt.Errorf("%w: %s does not hold a number", cluster.ErrInvalid, key)
		}
		sum = strconv.AppendInt(nil, n+1, 10)
		return sum, nil
	})
	return sum, err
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
