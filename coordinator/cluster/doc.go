// Package cluster makes a server a node of a Holdfast cluster. The server passes a [Storage] to [Join]. The [Client]
// then forwards, replicates and moves its keys, and loses no acknowledged write:
//
//	client, err := cluster.Join(ctx, cluster.Config{
//		Application:  "shop",
//		NodeID:       "s1",
//		PeerAddr:     "127.0.0.1:9101",
//		Coordinators: []string{"127.0.0.1:7081"},
//		Storage:      memstorage.New(), // or boltstorage.Open, or your own
//		OnFenced:     func(err error) { log.Fatal(err) },
//	})
//	err = client.Put(ctx, "greeting", []byte("hello")) // at any server
//	value, found, err := client.Get(ctx, "greeting")
//	err = client.Update(ctx, "greeting", func(old []byte, found bool) ([]byte, error) { // atomically
//		return append(old, '!'), nil
//	})
//	err = client.Delete(ctx, "greeting")
//	for entry, err := range client.Scan(ctx, "prefix") { ... }
//	err = client.Leave(ctx) // before the process exits
//
// Most servers need nothing else; docs/use/library.md shows a complete one. The rest of the package lets you:
//
//   - Find a key's servers: [Client.GetPartition], [Client.IsPrimary], [Client.IsReplica], [Client.GetPrimary],
//     [Client.GetReplicas] and [Client.GetPartitionsForNode]. Lookups never wait for the coordinators.
//   - React to changes: [Client.OnPartitionChange], and the other methods whose names begin with On.
//   - Do work at one server only: [Client.Own].
//   - Follow the map without being a node: [Follow].
//   - Replicate data that is not keys and values: [Protocol].
//
// Package coordinatortest runs coordinators in tests, and checks a Storage. DESIGN.md explains the replication.
//
// Later releases stay compatible with this package, except for the names that are marked Experimental, and the fields
// and methods of such types: see docs/reference/compatibility.md.
package cluster
