package admin_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// This example moves all replicas off a node, for instance before replacing its disk.
func Example_drainNode() {
	demo := startDemoCluster()
	defer demo.stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	certificates, err := certs.Open(certs.Config{Dir: demo.adminCertsDir, Role: certs.Client})
	if err != nil {
		panic(err)
	}
	defer certificates.Close()
	cluster, err := admin.New(admin.Config{Servers: demo.servers, Certificates: certificates})
	if err != nil {
		panic(err)
	}
	defer cluster.Close()

	drain, err := cluster.Drain(ctx, "n2")
	if err != nil {
		panic(err)
	}
	if err := cluster.WaitDrained(ctx, drain, nil); err != nil {
		panic(err)
	}

	nodes, err := cluster.Nodes(ctx)
	if err != nil {
		panic(err)
	}
	for _, node := range nodes {
		fmt.Printf("%s is %v with %d replicas\n", node.ID, node.Membership, node.Replicas)
	}
	// Output:
	// n1 is active with 2 replicas
	// n2 is draining with 0 replicas
}

// This example gives an application access to one prefix for a day.
func Example_createToken() {
	demo := startDemoCluster()
	defer demo.stop()
	cluster := demo.admin // see the other example for how to connect
	ctx := context.Background()

	role := admin.Role{Name: "shop", Grants: []admin.Grant{{Prefix: "cart/", Verbs: admin.Read | admin.Write}}}
	if _, err := cluster.SetRole(ctx, role); err != nil {
		panic(err)
	}
	token, err := cluster.CreateToken(ctx, "shop", 24*time.Hour)
	if err != nil {
		panic(err)
	}

	config := cluster.DataConfig()
	config.Token = client.NewToken(token.Text)
	shop, err := client.New(config)
	if err != nil {
		panic(err)
	}
	defer shop.Close()

	_, err = shop.Put(ctx, "cart/7", []byte("2 books"))
	fmt.Println("cart/7 stored:", err == nil)
	_, err = shop.Put(ctx, "prices/book", []byte("0"))
	fmt.Println("prices/book denied:", errors.Is(err, client.ErrPermissionDenied))
	// Output:
	// cart/7 stored: true
	// prices/book denied: true
}
