package bundle

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// computer is the directory of an administrator's computer.
type computer struct {
	t    *testing.T
	root string
}

func newComputer(t *testing.T) computer { return computer{t, t.TempDir()} }

func (c computer) path(parts ...string) string { return filepath.Join(c.root, filepath.Join(parts...)) }

// try runs a request for the cluster shop, unless it names another. r.Out is relative.
func (c computer) try(r Request) ([]Written, error) {
	if r.Name == "" {
		r.Name = "shop"
	}
	r.ConfigDir = c.path("config", "holdfast")
	r.Out = c.path("out", r.Out)
	return Create(r)
}

func (c computer) create(r Request) []Written {
	c.t.Helper()
	written, err := c.try(r)
	must(c.t, err)
	return written
}

func (c computer) read(name string) *Bundle {
	c.t.Helper()
	b, err := Read(bytes.NewReader(readFile(c.t, c.path("out", name))))
	must(c.t, err)
	return b
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

// snapshot returns the mode and the content of everything below a directory.
func snapshot(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && path != dir {
			content, _ := os.ReadFile(path)
			all[strings.TrimPrefix(path, dir+"/")] = fmt.Sprintf("%04o %s", info.Mode().Perm(), content)
		}
		return err
	}))
	return all
}

// wantRejected checks that an action fails with a text, and leaves a directory as it was.
func wantRejected(t *testing.T, dir, want string, action func() error) {
	t.Helper()
	before := snapshot(t, dir)
	if err := action(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
	if after := snapshot(t, dir); !maps.Equal(before, after) {
		t.Errorf("%q: the files have changed from %q to %q", want, slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after)))
	}
}

func mustOpen(t *testing.T, dir string, role certs.Role, name string, hosts ...string) {
	t.Helper()
	s, err := certs.Open(certs.Config{Dir: dir, Cluster: "shop", Role: role, Name: name, Hosts: hosts})
	must(t, err)
	s.Close()
}

var threeHosts = []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}

func TestServersCanUseTheirBundles(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: []string{"10.0.0.1", "[2001:DB8:0::2]", "DB3.example"}})
	c.create(Request{Hosts: []string{"2001:db8::4"}})

	for i, host := range []string{"10.0.0.1", "2001:db8::2", "db3.example", "2001:db8::4"} {
		dir := filepath.Join(t.TempDir(), "holdfast")
		b := c.read(fmt.Sprintf("shop-n%d.tar", i+1))
		must(t, b.Install(dir, Owners{certs.Node: {os.Getuid(), os.Getgid()}}))
		mustOpen(t, filepath.Join(dir, "node"), certs.Node, fmt.Sprint("n", i+1), host)
		if i < 3 {
			mustOpen(t, filepath.Join(dir, "coordinator"), certs.Coordinator, fmt.Sprint("c", i+1), host)
		} else if b.Config.Coordinator != nil {
			t.Error("the added machine has a coordinator")
		}

		want := []string{"https://10.0.0.1:7080", "https://[2001:db8::2]:7080", "https://db3.example:7080"}
		if got := b.Config.CoordinatorURLs(); !slices.Equal(got, want) {
			t.Errorf("%s: got the coordinators %q, want %q", host, got, want)
		}

		modes := map[string]string{"holdfast": "0755", ConfigFile: "0644", "node": "0700", "coordinator": "0700"}
		for name, content := range snapshot(t, filepath.Dir(dir)) {
			want, ok := modes[filepath.Base(name)]
			if !ok {
				want = "0600"
			}
			if content[:4] != want {
				t.Errorf("%s: got the mode %s, want %s", name, content[:4], want)
			}
		}
	}

	if node := c.read("shop-n3.tar").Config.Node; node.PeerAddr != ":7071" || node.AdvertisePeerAddr != "db3.example:7071" {
		t.Errorf("got %+v, want a node that listens on all interfaces, and advertises its name", node)
	}

	mustOpen(t, c.path("config/holdfast/shop"), certs.Client, "admin")
	other := t.TempDir()
	must(t, c.read("shop-admin.tar").Install(filepath.Join(other, "shop"), nil))
	mustOpen(t, filepath.Join(other, "shop"), certs.Client, "admin")
	if got := Names(other); !slices.Equal(got, []string{"shop"}) {
		t.Errorf("got the clusters %q, want shop", got)
	}
}

func TestBundlesArePrivateAndLackTheKeyOfTheCA(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	key := string(readFile(t, c.path("config/holdfast/shop/ca.key")))
	bundles := snapshot(t, c.path("out"))
	if len(bundles) != 4 {
		t.Errorf("got %d bundles, want 4", len(bundles))
	}
	for name, content := range bundles {
		if strings.Contains(content, key) || !strings.HasPrefix(content, "0600") {
			t.Errorf("%s has the CA's key, or the wrong mode %s", name, content[:4])
		}
	}
}

func TestPlacementOfCoordinators(t *testing.T) {
	t.Parallel()
	for hosts, want := range map[string]string{
		"a":                   "c1 factor 1",
		"a b":                 "c1 factor 2",
		"a b c d e":           "c1 c2 c3 factor <nil>",
		"a=x b=x c=y d=y e=z": "c1 c3 c5 factor <nil>",
		"a=x b=x c=x d=y":     "c1 c2 c4 factor <nil>",
	} {
		c := newComputer(t)
		c.create(Request{Hosts: strings.Fields(hosts)})
		flags := c.read("shop-n1.tar").Config.Coordinator.Other
		ids := slices.Sorted(maps.Keys(flags["initial-cluster"].(map[string]any)))
		if got := fmt.Sprint(strings.Join(ids, " "), " factor ", flags["replication-factor"]); got != want {
			t.Errorf("%s: got %s, want %s", hosts, got, want)
		}
	}
}

func TestRejectedRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	c.create(Request{Name: "pods", Namespace: "prod"})
	_, err := ca.Create(c.path("foreign/ca.key"), "shop", ca.DefaultLifetime)
	must(t, err, os.WriteFile(c.path("out/file"), nil, 0o600), os.WriteFile(c.path("out/taken-n2.tar"), nil, 0o600))

	hosts := strings.Fields
	for want, r := range map[string]Request{
		"cluster name \"../x\"":            {Name: "../x", Hosts: threeHosts},
		"put a name":                       {Name: "10.0.0.1", Hosts: hosts("10.0.0.2 10.0.0.3")},
		"name the machines":                {Name: "new"},
		"\"a:7070\": want a host name":     {Name: "new", Hosts: hosts("a:7070")},
		"with spaces, not commas":          {Name: "new", Hosts: hosts("a=z1,b=z2")},
		"\"root@a\": want a host name":     {Name: "new", Hosts: hosts("root@a")},
		"\"10.0.0.300\": want a host name": {Name: "new", Hosts: hosts("10.0.0.300")},
		"\"0.0.0.0\": want an address":     {Name: "new", Hosts: hosts("0.0.0.0")},
		"\"fe80::1%eth0\": want an":        {Name: "new", Hosts: hosts("fe80::1%eth0")},
		"host a is repeated":               {Name: "new", Hosts: hosts("a b A")},
		"host 10.0.0.1 is repeated":        {Name: "new", Hosts: hosts("10.0.0.1 b ::ffff:10.0.0.1")},
		"want a zone":                      {Name: "new", Hosts: hosts("a=")},
		"is a loopback address":            {Name: "new", Hosts: hosts("localhost b c")},
		"want a power of two":              {Name: "new", Hosts: threeHosts, Partitions: 100},
		"--lifetime":                       {Name: "new", Hosts: threeHosts, Lifetime: -1},
		"--nodes needs --kubernetes":       {Name: "new", Hosts: threeHosts, Pods: 3},
		"has no cluster new":               {Name: "new", Renew: true},
		"want a namespace":                 {Name: "new", Namespace: "Prod"},
		"want 1 to 1000":                   {Name: "new", Namespace: "prod", Pods: 1001},
		"taken-n2.tar already exists":      {Name: "taken", Hosts: threeHosts},
		"nothing was changed":              {Name: "new", Hosts: threeHosts, Out: "file/below"}, // the CA is written before
		"already has 10.0.0.2 as node n2":  {Hosts: hosts("10.0.0.4 10.0.0.2")},
		"for all machines, or for none":    {Hosts: hosts("10.0.0.4=x")},
		"applies only to a new cluster":    {Hosts: hosts("10.0.0.4"), Partitions: 16},
		"does not belong to any CA":        {Hosts: hosts("10.0.0.4"), CAKey: c.path("foreign/ca.key")},
		"with --ca-key":                    {Hosts: hosts("10.0.0.4"), CAKey: c.path("none")},
		"has no machine 10.0.0.4":          {Hosts: hosts("10.0.0.4"), Renew: true},
		"shop-n1.tar already exists":       {Renew: true},
		"runs on machines":                 {Namespace: "prod"},
		"is in the namespace prod":         {Name: "pods", Namespace: "test"},
		"give a higher --nodes":            {Name: "pods", Pods: 2},
		"use the additional hosts":         {Name: "pods", Pods: 4, Hosts: hosts("a")},
	} {
		wantRejected(t, c.root, want, func() error {
			_, err := c.try(r)
			return err
		})
	}
}

func TestFailedWriteRestoresReplacedFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old := filepath.Join(dir, "old")
	must(t, os.WriteFile(old, []byte("before"), 0o600))
	wantRejected(t, dir, "nothing was changed", func() error {
		return writeAll([]file{{path: filepath.Join(dir, "a/b/new")}, {path: old, content: []byte("after"), replace: true},
			{path: filepath.Join(old, "below")}})
	})
}

func TestConcurrentAdditionsGetDifferentIDs(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	var additions sync.WaitGroup
	for i := range 8 {
		additions.Go(func() {
			if _, err := c.try(Request{Hosts: []string{fmt.Sprint("host", i)}}); err != nil {
				t.Error(err)
			}
		})
	}
	additions.Wait()

	cluster, err := Load(c.path("config/holdfast/shop"))
	must(t, err)
	if len(cluster.Nodes) != 11 {
		t.Errorf("got %d nodes, want 11: %+v", len(cluster.Nodes), cluster.Nodes)
	}
	if cluster.LastNode != 11 {
		t.Errorf("got %d as the number of the last node, want 11", cluster.LastNode)
	}
}

func TestInstallationOverwritesNothing(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	c.create(Request{Renew: true, Out: "renewed"})
	namesake := newComputer(t)
	namesake.create(Request{Hosts: threeHosts})
	dir := t.TempDir()

	wantRejected(t, dir, "needs an installed bundle", func() error { return c.read("shop-n1.tar").Renew(dir, nil) })

	must(t, c.read("shop-n1.tar").Install(dir, nil))
	must(t, os.Remove(filepath.Join(dir, "node/node.crt")), c.read("shop-n1.tar").Install(dir, nil)) // this is the retry after a crash

	wantRejected(t, dir, "holdfast.yaml already exists", func() error { return c.read("shop-n2.tar").Install(dir, nil) })
	wantRejected(t, dir, "use --renew", func() error { return c.read("renewed/shop-n1.tar").Install(dir, nil) })
	wantRejected(t, dir, "the bundle is for holdfast://shop/node/n2", func() error { return c.read("shop-n2.tar").Renew(dir, nil) })
	wantRejected(t, dir, "a CA that is not valid", func() error { return namesake.read("shop-n1.tar").Renew(dir, nil) })
}

// The steps are those of docs/operate/security.md.
func TestRotationOfTheCA(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	own := c.path("config/holdfast/shop")
	machine := t.TempDir()
	must(t, c.read("shop-n1.tar").Install(machine, nil), os.WriteFile(filepath.Join(machine, ConfigFile), []byte("edited"), 0o644))
	next, err := ca.Create(c.path("ca2/ca.key"), "shop", ca.DefaultLifetime)
	must(t, err)

	for i, step := range []func() error{
		func() error {
			return os.WriteFile(own+"/ca.crt", append(readFile(t, own+"/ca.crt"), next.CertificatePEM()...), 0o600)
		},
		func() error { return os.Rename(c.path("ca2/ca.key"), own+"/ca.key") },
		func() error { return os.Rename(c.path("ca2/ca.crt"), own+"/ca.crt") },
	} {
		must(t, step())
		out := fmt.Sprint(i)
		c.create(Request{Renew: true, Out: out})
		must(t, c.read(out+"/shop-n1.tar").Renew(machine, nil), c.read(out+"/shop-admin.tar").Renew(own, nil))
		mustOpen(t, machine+"/node", certs.Node, "n1")
		mustOpen(t, machine+"/coordinator", certs.Coordinator, "c1")
		mustOpen(t, own, certs.Client, "admin")
	}

	if !bytes.Equal(readFile(t, machine+"/node/ca.crt"), next.CertificatePEM()) || string(readFile(t, filepath.Join(machine, ConfigFile))) != "edited" {
		t.Error("the machine still trusts the old CA, or has lost its configuration")
	}
}

func TestKeyInTheCertificateFileOfTheCAIsRejected(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	own := c.path("config/holdfast/shop")
	must(t, os.WriteFile(own+"/ca.crt", append(readFile(t, own+"/ca.key"), readFile(t, own+"/ca.crt")...), 0o600))
	for _, r := range []Request{{Hosts: []string{"10.0.0.4"}}, {Name: "blog", Hosts: threeHosts, CAKey: own + "/ca.key"}} {
		wantRejected(t, c.root, "contains a private key", func() error {
			_, err := c.try(r)
			return err
		})
	}
}

// The servers' user links a key to a file of root, and makes a later step fail. The rollback must not copy that file.
func TestRenewalFollowsNoLink(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	b := c.read("shop-n1.tar")
	machine := t.TempDir()
	_, key := certs.Files(certs.Node)
	_, laterKey := certs.Files(certs.Coordinator)
	link := filepath.Join(machine, "node", key)
	must(t, b.Install(machine, nil), os.WriteFile(c.path("shadow"), []byte("secret"), 0o600),
		os.Remove(link), os.Symlink(c.path("shadow"), link), os.Remove(filepath.Join(machine, "coordinator", laterKey)))
	wantRejected(t, machine, "want a regular file", func() error { return b.Renew(machine, nil) })
}

func TestDamagedBundlesAreRejected(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	c.create(Request{Hosts: threeHosts})
	changed := func(bundle, name string, content []byte) []byte {
		files := c.read(bundle).files
		files[name] = content
		return files.encode()
	}
	second := c.read("shop-n2.tar").files

	for want, content := range map[string][]byte{
		"want a .tar file":       []byte("no archive"),
		"it has neither":         archive{"other": nil}.encode(),
		"unexpected EOF":         second.encode()[:600],
		"does not match":         changed("shop-n1.tar", "node/node.key", second["node/node.key"]),
		"it belongs to":          changed("shop-n1.tar", ConfigFile, second[ConfigFile]),
		"unknown authority":      changed("shop-n1.tar", "coordinator/ca.crt", nil),
		"cluster name \"../..\"": changed("shop-admin.tar", ClusterFile, []byte("{name: ../.., kubernetes: {}}")),
	} {
		if _, err := Read(bytes.NewReader(content)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestSecretsOfKubernetes(t *testing.T) {
	t.Parallel()
	c := newComputer(t)
	all := "coordinator-0 coordinator-1 coordinator-2 admin node-0 node-1 node-2"
	for _, step := range []struct {
		request Request
		want    string
	}{
		{Request{Namespace: "prod", Hosts: []string{"kv.example"}}, all},
		{Request{Namespace: "prod", Pods: 5, Out: "more"}, "node-3 node-4"},
		{Request{Renew: true, Out: "renewed"}, all + " node-3 node-4"},
	} {
		decoder := yaml.NewDecoder(bytes.NewReader(readFile(t, c.create(step.request)[0].File)))
		var names []string
		for {
			var secret struct{ Metadata, Data map[string]string }
			err := decoder.Decode(&secret)
			if errors.Is(err, io.EOF) {
				break
			}
			must(t, err)

			name := strings.TrimPrefix(secret.Metadata["name"], "holdfast-")
			names = append(names, name)
			role := certs.Client
			var hosts []string
			if kind, _, isPod := strings.Cut(name, "-"); isPod {
				role = certs.Role(kind)
				hosts = []string{name + ".holdfast-peers.prod.svc", "holdfast.prod.svc.cluster.local", "127.0.0.1", "kv.example"}
			}

			dir := t.TempDir()
			certificate, key := certs.Files(role)
			for from, to := range map[string]string{"ca.crt": certs.CAFile, "tls.crt": certificate, "tls.key": key} {
				content, err := base64.StdEncoding.DecodeString(secret.Data[from])
				must(t, err, os.WriteFile(filepath.Join(dir, to), content, 0o600))
			}
			mustOpen(t, dir, role, name, hosts...)
		}

		if got := strings.Join(names, " "); got != step.want {
			t.Errorf("got the secrets %s, want %s", got, step.want)
		}
	}
}

// Administrators keep the files of release 0.3.0, which have these keys. Never change them.
func TestClusterFormatIsFixed(t *testing.T) {
	t.Parallel()
	got, err := decodeCluster([]byte(`
name: shop
partitions: 64
coordinators: [{id: c1, host: a}]
nodes: [{id: n2, host: b, zone: z}]
last-node: 2
kubernetes: {namespace: prod, nodes: 3, hosts: [c]}
`))

	want := &Cluster{
		Name: "shop", Partitions: 64, LastNode: 2,
		Coordinators: []Server{{ID: "c1", Host: "a"}},
		Nodes:        []Server{{ID: "n2", Host: "b", Zone: "z"}},
		Kubernetes:   &Kubernetes{Namespace: "prod", Nodes: 3, Hosts: []string{"c"}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}
