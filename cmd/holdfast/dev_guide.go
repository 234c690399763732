package main

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// devGuide holds the details for the instructions that "holdfast dev" prints at startup.
type devGuide struct {
	devSetup
	redisAddrs []string // the Redis address of each node, in the order of layout.Nodes
}

// print prints the servers' addresses, and commands to try.
func (g devGuide) print(w io.Writer) {
	g.printAddresses(w)
	g.printExamples(w)
	g.printEnvironment(w)
	g.printExposure(w)
	fmt.Fprintln(w, "\nPress Ctrl-C to stop.")
}

func (g devGuide) usesTLS() bool { return g.clientDir != "" }

// schemes returns the URL schemes for HTTP and Redis clients, which depend on whether the cluster uses TLS.
func (g devGuide) schemes() (httpScheme, redisScheme string) {
	if g.usesTLS() {
		return "https", "rediss"
	}
	return "http", "redis"
}

// printAddresses lists the servers, and explains how browsers reach them.
func (g devGuide) printAddresses(w io.Writer) {
	scheme, redisScheme := g.schemes()

	fmt.Fprintf(w, "Holdfast is running: %d coordinators and %s in this process.\n\n",
		len(g.layout.Coordinators), plural(len(g.layout.Nodes), "node", "nodes"))
	for i, a := range g.layout.Nodes {
		fmt.Fprintf(w, "  %-4s %s://%s  %s://%s\n", a.Name, scheme, a.HTTP, redisScheme, g.redisAddrs[i])
	}
	for _, a := range g.layout.Coordinators {
		fmt.Fprintf(w, "  %-4s %s://%s (coordinator)\n", a.Name, scheme, a.HTTP)
	}

	fmt.Fprintf(w, "\nOpen the console in a browser: %s://%s/\n", scheme, g.layout.Nodes[0].HTTP)
	if g.usesTLS() {
		caFile := filepath.Join(g.clientDir, certs.CAFile)
		fmt.Fprintf(w, "The browser must trust %s, and the console asks for a token.\n", caFile)
	}
	if len(g.origins) > 0 {
		fmt.Fprintf(w, "Web pages of %s may use the keys.\n", strings.Join(g.origins, ", "))
	} else {
		fmt.Fprintln(w, "Your own web pages need a flag, such as --allowed-origins http://localhost:5173.")
	}
}

// printExamples names the data directory, and prints requests to try.
func (g devGuide) printExamples(w io.Writer) {
	deletion := ""
	if g.isTemporary {
		deletion = " It is deleted when the cluster stops."
	}
	fmt.Fprintf(w, "\nThe data is in %s.%s Send requests to any node:\n\n", g.dir, deletion)

	curl := "curl"
	redisCLI := "redis-cli"
	if g.usesTLS() {
		fmt.Fprintf(w, "  c=%s\n", shellword.Quote(g.clientDir))
		tlsFlags := fmt.Sprintf(` --cacert "$c/%s" --cert "$c/%s" --key "$c/%s"`,
			certs.CAFile, certs.ClientFile, certs.ClientKeyFile)
		curl += tlsFlags
		redisCLI += " --tls" + tlsFlags
	}

	scheme, _ := g.schemes()
	nodeURL := func(i int) string {
		return shellword.Quote(scheme + "://" + g.layout.Nodes[i%len(g.layout.Nodes)].HTTP)
	}
	fmt.Fprintf(w, "  %s -X PUT -d 'hello' %s/v1/kv/greeting\n", curl, nodeURL(0))
	fmt.Fprintf(w, "  %s -i -H 'Holdfast-Explain: 1' %s/v1/kv/greeting\n", curl, nodeURL(1))
	fmt.Fprintf(w, "  %s %s/v1/locate/greeting\n", curl, nodeURL(2))
	host, port, _ := net.SplitHostPort(g.redisAddrs[0]) // the address is valid, because the node listens at it
	if host != "127.0.0.1" {
		redisCLI += " -h " + host
	}
	fmt.Fprintf(w, "  %s -p %s get greeting\n", redisCLI, port)
}

// printEnvironment prints the variables that direct holdfast commands to this cluster, if any are required.
func (g devGuide) printEnvironment(w io.Writer) {
	if g.usesTLS() {
		fmt.Fprint(w, "\nFor holdfast commands in another terminal:\n\n")
		fmt.Fprintf(w, "  export HOLDFAST_CERTS_DIR=%s\n\n", shellword.Quote(g.clientDir))
		fmt.Fprintln(w, "holdfast token create --role admin creates a token for other clients.")
	}
	if g.issuerKeyFile != "" {
		g.printSignIn(w, "https://"+g.layout.Nodes[0].HTTP)
	}
	if len(g.otherClusters) > 0 {
		fmt.Fprintf(w, "\nYou have also installed %s. To direct holdfast commands to this cluster instead:\n\n",
			strings.Join(g.otherClusters, ", "))
		fmt.Fprintf(w, "  export HOLDFAST_SERVER=%s\n", shellword.Quote(g.layout.Nodes[0].HTTP))
	} else if server := g.layout.Nodes[0].HTTP; server != defaultServer {
		fmt.Fprintf(w, "\nTo direct holdfast commands to this cluster:\n\n  export HOLDFAST_SERVER=%s\n",
			shellword.Quote(server))
	}
}

// printExposure explains who can reach the cluster.
func (g devGuide) printExposure(w io.Writer) {
	switch host := g.layout.Host; {
	case !host.IsExposed():
		fmt.Fprintln(w, "\nOnly this machine can connect. In a container, add --listen 0.0.0.0.")
	case g.usesTLS():
		fmt.Fprintf(w, "\nWarning: the cluster is open on %v to anyone with a token or a client certificate.\n", host)
	default:
		fmt.Fprintf(w, "\nWarning: the cluster is open on %v, without TLS or authentication.\n", host)
		fmt.Fprintln(w, "Anyone who can reach its ports can read, change and delete all data.")
	}
}

// printSignIn prints the commands that sign a token and use it at a node.
func (g devGuide) printSignIn(w io.Writer, nodeURL string) {
	fmt.Fprintf(w, "\nSigned tokens have the role %s, which gives each subject the keys under %s:\n\n",
		devcluster.IssuerRole, devcluster.IssuerPrefix)
	fmt.Fprintf(w, "  t=$(holdfast token sign ada --key %s)\n", shellword.Quote(g.issuerKeyFile))
	fmt.Fprintf(w, "  curl -g --cacert \"$c/%s\" --oauth2-bearer $t -X PUT -d 'hello' '%s/v1/kv/users/{ada}/note'\n",
		certs.CAFile, nodeURL)
}
