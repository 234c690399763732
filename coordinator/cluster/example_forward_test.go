package cluster_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// Every server accepts every request. The primary of the key serves it.
func ExampleHTTPForwarder() {
	var client *cluster.Client // from Join, with Services: {"kv": "10.0.0.7:10080"}
	serve := func(w http.ResponseWriter, r *http.Request, p *cluster.Partition) error {
		err := client.Protocol().Write(r.Context(), p, func(_ context.Context, w *cluster.Write) error {
			return store(w.Epoch, w.Sequence, r.URL.Path) // here and at w.Targets()
		})
		if err == nil {
			fmt.Fprintln(w, "stored by the primary", client.NodeID())
		}
		return err // the forwarder retries the request at the next primary, or responds
	}
	http.Handle("/kv/", cluster.HTTPForwarder{
		Client:  client,
		Service: "kv",
		Key:     func(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/kv/") },
		Handler: serve,
	})
}

// A server with a protocol of its own sends the route's text along with a forwarded request.
func ExampleProtocol_Route() {
	coordinators := startCoordinators()
	defer coordinators.stop()
	server := coordinators.join("node-1")
	defer server.Close(context.Background())
	router, err := cluster.Follow(context.Background(), cluster.FollowConfig{Coordinators: coordinators.PeerAddrs(), Network: coordinators.Host("router")})
	if err != nil {
		panic(err)
	}
	defer router.Close(context.Background())
	lookup(server, "user:42") // both wait for the first placement
	lookup(router, "user:42")

	route, err := router.Protocol().Route(context.Background(), "user:42", "")
	if err != nil {
		panic(err) // return "retry"
	}
	fmt.Println("forward to", route.Node.ID)

	accepted, err := server.Protocol().Route(context.Background(), "user:42", route.String())
	fmt.Println("the receiver serves it:", accepted.Local, err)
	// Output:
	// forward to node-1
	// the receiver serves it: true <nil>
}

// A server describes itself to others, and changes that at run time.
func ExampleClient_SetMetadata() {
	coordinators := startCoordinators()
	defer coordinators.stop()
	client := coordinators.join("node-1")
	defer client.Close(context.Background())

	if err := client.SetMetadata(context.Background(), map[string]string{"version": "1.2", "role": "cache"}); err != nil {
		panic(err)
	}
	for _, node := range client.Nodes() {
		fmt.Println(node.ID, node.Metadata["role"])
	}
	// Output: node-1 cache
}
