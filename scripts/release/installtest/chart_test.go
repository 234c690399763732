package installtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const chartDir = "scripts/deploy/chart"

func helm(args ...string) *exec.Cmd {
	cmd := exec.Command(kubernetesTool("helm"), args...)
	cmd.Dir = repository
	return cmd
}

func TestKubernetesManifestIsGenerated(t *testing.T) {
	generate := shell(`"$1/manifest.sh" | diff "$1/kubernetes.yaml" -`, filepath.Join(repository, "scripts/deploy"))
	generate.Env = append(os.Environ(), "PATH="+kubernetesTool("")+":"+os.Getenv("PATH"))
	if _, err := try(generate); err != nil {
		t.Errorf("kubernetes.yaml differs from the chart: run make manifest\n%v", err)
	}
}

// These values have no case on the cluster.
func TestKubernetesChartRendersValues(t *testing.T) {
	for values, want := range map[string]string{
		"image.pullSecrets={registry}":                           `- name: "registry"`,
		"storage.className=fast":                                 `storageClassName: "fast"`,
		"storage.node=1Ti":                                       "storage: 1Ti",
		"resources.node.limits.memory=8Gi":                       "memory: 8Gi",
		"zones.required=true":                                    "whenUnsatisfiable: DoNotSchedule",
		"hosts={kv.example.com}":                                 ".svc.cluster.local,kv.example.com\n",
		"hosts={kv.example.com},tls.source=cert-manager":         `"kv.example.com"`,
		"tls.source=cert-manager,tls.issuerRef.name=vault":       `issuerRef: {"name":"vault"}`,
		"tls.source=secrets,nodes=21":                            "path: node-39/node.key",
		"flags.node.redis-max-keys=1000000":                      "--redis-max-keys=1000000\n",
		"flags.node.shutdown-delay=8s":                           "--shutdown-delay=8s\n",
		"backups.url=s3://b,backups.keepDaily=7":                 "--keep-daily=7\n",
		"backups.serviceAccountAnnotations.role=writer":          `annotations: {"role":"writer"}`,
		"monitoring.enabled=true,monitoring.labels.release=main": `labels: {"release":"main"}`,
	} {
		values = "tls.source=none," + values
		run(t, helm("lint", "--strict", chartDir, "--set", values))
		if got := run(t, helm("template", chartDir, "--set", values)); !strings.Contains(got, want) {
			t.Errorf("%s: the manifests lack %q", values, want)
		}
	}
}

func TestKubernetesChartRejectsValues(t *testing.T) {
	for values, want := range map[string]string{
		"replicas=5":                             "'replicas' not allowed",
		"tls.enabled=true":                       "'enabled' not allowed",
		"nodes=2":                                "/nodes",
		"storage.node=20GB":                      "/storage/node",
		"tls.source=":                            "choose tls.source",
		"networkPolicy=null":                     "--reset-then-reuse-values",
		"networkPolicy.clients[0].namespace=web": "'namespace' not allowed",
		"tls.source=secret":                      "'secrets'",
		"tls.issuerRef.name=vault":               "needs tls.source=cert-manager",
		"backups.url=/mnt/backups":               "s3://",
		"backups.encrypted=true":                 "needs backups.secret",
		"flags.node.--log-level=off":             "--log-level",
	} {
		values = "tls.source=none," + values
		if _, err := try(helm("template", chartDir, "--set", values)); err == nil || !strings.Contains(strings.SplitN(err.Error(), "\n", 2)[1], want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

func TestKubernetesChartIsNotInsecureByDefault(t *testing.T) {
	if _, err := try(helm("template", chartDir)); err == nil {
		t.Error("the chart was rendered without a choice for TLS")
	}
	run(t, helm("template", chartDir, "--set", "trial=true"))
}

// The rule for clients ends the policy. Without "from", it admits everyone.
func TestKubernetesNetworkPolicyAdmitsClients(t *testing.T) {
	const (
		ownNamespace = "from: - podSelector: {}"
		office       = "networkPolicy.clients[0].ipBlock.cidr=10.1.0.0/16"
		withOffice   = ownNamespace + ` - {"ipBlock":{"cidr":"10.1.0.0/16"}}`
	)

	for values, want := range map[string]string{
		"trial=true":                   ownNamespace,
		"tls.source=none":              ownNamespace,
		"tls.source=none," + office:    withOffice,
		"tls.source=cert-manager":      "",
		"tls.source=secrets":           "",
		"tls.source=secrets," + office: withOffice,
	} {
		policy := run(t, helm("template", chartDir, "--set", values, "--show-only", "templates/network-policy.yaml"))
		_, sources, found := strings.Cut(policy, "# clients, operators and Prometheus")
		if !found || strings.Join(strings.Fields(sources), " ") != want {
			t.Errorf("%s: got\n%s\nwant the sources %q for clients", values, policy, want)
		}
	}

	disabled := run(t, helm("template", chartDir, "--set", "trial=true,networkPolicy.enabled=false"))
	if strings.Contains(disabled, "NetworkPolicy") {
		t.Error("a disabled policy was rendered")
	}
}

// The chart of make dist has the files of the source, and the release's version.
func TestChartArchive(t *testing.T) {
	t.Parallel()
	archive := distFile(t, "holdfast-*.tgz")
	dir := t.TempDir()
	run(t, shell(`tar -xzf "$1" -C "$2"; diff -r -I '^version: ' -I '^appVersion: ' "$2/holdfast" "$3"`, archive, dir, filepath.Join(repository, chartDir)))
	version := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(archive), "holdfast-"), ".tgz")
	if got := readFile(t, dir, "holdfast/Chart.yaml"); !strings.HasSuffix(got, "\nversion: "+version+"\nappVersion: "+version+"\n") {
		t.Errorf("got Chart.yaml\n%s\nwant the version %s", got, version)
	}
}
