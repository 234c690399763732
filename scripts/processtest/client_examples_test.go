package processtest

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// documentedNode is the node that the documents name.
const documentedNode = "127.0.0.1:7070"

// startClientShell starts a shell whose holdfast commands go to a server.
func startClientShell(t *testing.T, server string) *shell {
	t.Helper()
	binary, err := cluster.Binary()
	must(t, err)
	s := startShell(t, t.TempDir())
	s.run(shownCommand{text: "export HOLDFAST_SERVER=" + server + "; holdfast() { '" + binary + "' \"$@\"; }"})
	return s
}

// startNodeShell is like startClientShell. If the nodes have certificates, holdfast and curl use those of the admin.
func startNodeShell(t *testing.T, nodes ...*cluster.Member) *shell {
	t.Helper()
	s := startClientShell(t, strings.Join((&cluster.Cluster{Nodes: nodes}).HTTPAddresses(), ","))
	if dir := nodes[0].ClientCerts; dir != "" {
		s.want("export HOLDFAST_CERTS_DIR=" + dir)
		s.want(`curl() { local d=$HOLDFAST_CERTS_DIR; command curl --cacert $d/ca.crt --cert $d/client.crt --key $d/client.key "$@"; }`)
	}
	return s
}

// atNode returns the text of a document with the URL and the address of another node.
func atNode(text string, node *cluster.Member) string {
	return strings.NewReplacer("http://"+documentedNode, node.URL(), documentedNode, node.HTTP).Replace(text)
}

// plainAndSecure runs a test of a page against a cluster without certificates, and against one with them. Clients
// behave differently over TLS: curl, for example, speaks HTTP/2, whose header names are in lower case.
func plainAndSecure(t *testing.T, o cluster.Options, test func(*testing.T, *cluster.Cluster)) {
	t.Helper()
	for name, isSecure := range map[string]bool{"plain": false, "secure": true} {
		if allSecure() && !isSecure {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			options := o
			options.Secure = isSecure
			test(t, start(t, options))
		})
	}
}

// The commands of these documents work, and print what is shown.
func TestDocumentedRequestsWork(t *testing.T) {
	t.Parallel()
	plainAndSecure(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 16}, func(t *testing.T, c *cluster.Cluster) {
		for _, name := range []string{"clients.md", "recipes.md"} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := startNodeShell(t, c.Nodes[0])
				commands := shownCommands(t, filepath.Join("../../docs/use", name))
				if len(commands) < 10 {
					t.Fatalf("found only %d commands", len(commands))
				}

				for _, command := range commands {
					command.text = atNode(command.text, c.Nodes[0])
					if err := command.verify(s.run(command)); err != nil {
						t.Fatalf("%s:%d: $ %s\n%v", name, command.line, command.text, err)
					}
				}
			})
		}
	})
}

// curl omits a header without a value, so a command must not send its request if it has found no ETag.
func TestDocumentedConditionsRequireAnETag(t *testing.T) {
	t.Parallel()
	pages, err := filepath.Glob("../../docs/*/*.md")
	must(t, err)
	condition := regexp.MustCompile(`(?m)curl .*Match: \$.*$`)
	s := startShell(t, t.TempDir())

	found := 0
	for _, page := range append(pages, "../../README.md", "../../docs/tutorial.md") {
		text, err := os.ReadFile(page)
		must(t, err)
		for _, command := range condition.FindAllString(string(text), -1) {
			found++
			s.want("(curl() { echo sent; }; etag=; "+command+") 2> /dev/null || echo stopped", "stopped")
		}
	}
	if found == 0 {
		t.Error("found no command with a condition")
	}
}

// codeBlock is a block of a document with the name of its language.
var codeBlock = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```")

// exampleLanguage describes how to run the example of clients.md in one language.
type exampleLanguage struct {
	name, file    string
	run, isUsable []string

	// secure has pairs of old and new texts, which add the credentials to the program.
	secure []string
}

func exampleLanguages() []exampleLanguage {
	return []exampleLanguage{
		{"java", "Holdfast.java", []string{"java"}, []string{"javac", "--version"}, []string{
			".build(), BodyHandlers", `.header("Authorization", System.getenv("BEARER")).build(), BodyHandlers`,
		}},
		{"go", "example.go", []string{"go", "run"}, []string{"go", "version"}, []string{
			`"log"`, `"log"; "os"; "github.com/holdfast-io/holdfast/transport/certs"`,
			"c, err := client.New(client.Config{", `store, _ := certs.Open(certs.Config{Dir: os.Getenv("CERTS"), Role: certs.Client})
				c, err := client.New(client.Config{Certificates: store, `,
		}},
	}
}

// secureEnvironment returns the variables with which an example trusts the CA of a node, and finds its credentials.
func (l exampleLanguage) secureEnvironment(t *testing.T, node *cluster.Member) []string {
	t.Helper()
	ca := filepath.Join(node.ClientCerts, "ca.crt")
	token := startNodeShell(t, node).run(shownCommand{text: "holdfast token create --role admin --ttl 1h 2> /dev/null"})
	variables := []string{"BEARER=Bearer " + strings.TrimSpace(token), "CERTS=" + node.ClientCerts}

	if l.name == "java" {
		dir := t.TempDir()
		runTool(t, dir, "keytool", "-importcert", "-noprompt", "-file", ca, "-keystore", "trusted", "-storepass", "secret")
		variables = append(variables,
			"JDK_JAVA_OPTIONS=-Djavax.net.ssl.trustStore="+dir+"/trusted -Djavax.net.ssl.trustStorePassword=secret")
	}
	return variables
}

// The examples of clients.md run, and print what is shown. Languages that this machine lacks are skipped.
func TestDocumentedExamplesWork(t *testing.T) {
	t.Parallel()
	document, err := os.ReadFile("../../docs/use/clients.md")
	must(t, err)
	examples := map[string]string{}
	for _, block := range codeBlock.FindAllStringSubmatch(string(document), -1) {
		examples[block[1]] = block[2]
	}
	languages := exampleLanguages()

	plainAndSecure(t, cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 16}, func(t *testing.T, c *cluster.Cluster) {
		for _, language := range languages {
			t.Run(language.name, func(t *testing.T) { language.check(t, c.Nodes[0], examples[language.name], examples["text"]) })
		}
	})
}

// check runs an example against a node, and compares its output.
func (l exampleLanguage) check(t *testing.T, node *cluster.Member, example, want string) {
	if !strings.Contains(example, documentedNode) {
		t.Fatalf("clients.md has no example for %s", documentedNode)
	}
	if out, err := exec.Command(l.isUsable[0], l.isUsable[1:]...).CombinedOutput(); err != nil {
		t.Skipf("%s: %v %s", strings.Join(l.isUsable, " "), err, out)
	}

	environment := os.Environ()
	if node.ClientCerts != "" {
		example = strings.NewReplacer(l.secure...).Replace(example)
		environment = append(environment, l.secureEnvironment(t, node)...)
	}
	file := filepath.Join(t.TempDir(), l.file)
	must(t, os.WriteFile(file, []byte(atNode(example, node)), 0o600))

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, l.run[0], slices.Concat(l.run[1:], []string{file})...)
	command.Env = environment
	var errors bytes.Buffer
	command.Stderr = &errors
	out, err := command.Output()
	if err != nil || string(out) != want {
		t.Errorf("got %v %s and:\n%s\nwant:\n%s", err, errors.String(), out, want)
	}
}
