package installtest

import (
	"archive/zip"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// The cases follow docs/operate/containers.md on real Kubernetes. They share the machines, so they run one after another.
func TestKubernetes(t *testing.T) {
	k := startKubernetes(t)
	for _, c := range []struct {
		name string
		test func(*testing.T, kubernetes)
	}{
		{"manifest", testManifest},
		{"rollback", testChartUpgradeAndRollback},
		{"secrets", testSecrets},
		{"cert-manager", testCertManager},
		{"trial", testTrial},
		{"scale", testScale},
	} {
		t.Run(c.name, func(t *testing.T) {
			k.useNamespace(t)
			c.test(t, k)
		})
	}
}

// useNamespace creates the document's namespace, with the strictest policy for pods. The end of the test deletes it.
func (k kubernetes) useNamespace(t *testing.T) {
	t.Helper()
	k.follow(t, "kubectl create namespace")
	run(t, k.shell("kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted"))

	t.Cleanup(func() {
		if t.Failed() {
			out, err := try(k.shell(`exec 2>&1; set +e
				kubectl get pods -o wide
				kubectl events --types Warning | tail -20
				conntrack -L -p tcp --orig-dst 10.96.0.0/24 --dport 7070 | grep -vwE 'TIME_WAIT|CLOSE' | tail -20
				kubectl exec coordinator-0 -- holdfast status
				for pod in $(kubectl get pods -o name); do
					kubectl logs --prefix --all-containers --ignore-errors $pod | grep -v component=raft | tail
				done; true`))
			t.Log(out, err)
		}

		run(t, k.shell(`
			helm uninstall --ignore-not-found holdfast
			kubectl delete statefulsets --all
			kubectl delete pods --all --now
			kubectl delete namespace shop --timeout 5m
			kubectl uncordon m{1..4}
			kubectl label nodes --all topology.kubernetes.io/zone-`))
	})
}

// follow runs the block of commands in containers.md that begins with the given words. replacements are pairs of old and new text.
func (k kubernetes) follow(t *testing.T, beginning string, replacements ...string) string {
	t.Helper()
	replacements = append(replacements, "registry.example.com/holdfast:0.8.0", imageName)
	return run(t, k.shell(strings.NewReplacer(replacements...).Replace(documented(t, "containers.md", beginning))))
}

const (
	install = "helm install holdfast scripts/deploy/chart "
	upgrade = "helm upgrade holdfast scripts/deploy/chart --reuse-values "
	// command runs a command as the administrator.
	command = "kubectl exec coordinator-0 -- holdfast "
	// podIDs prints what changes when a pod is replaced.
	podIDs = "kubectl get pods -o jsonpath={..metadata.uid} coordinator-{0..2} node-{0..2}"
)

// awaitHealthy waits until all pods have the current template, status has no warning, and the service has all nodes.
func (k kubernetes) awaitHealthy(t *testing.T) {
	t.Helper()
	run(t, k.shell("kubectl rollout status statefulset coordinator node --timeout 15m"))
	succeeds(t, func() *exec.Cmd { return k.shell(command + "status") })
	k.awaitService(t)
}

// awaitService waits until kube-proxy sends the requests of the clients' service to all nodes.
func (k kubernetes) awaitService(t *testing.T) {
	t.Helper()
	k.await(t, `iptables-save | grep 'shop/holdfast:http.*DNAT' | grep -o '10[.0-9]*' | sort | xargs`,
		run(t, k.shell(`kubectl get pods -l part=node -o jsonpath={..status.podIP} | xargs -n1 | sort | xargs`)))
}

// awaitStatus waits until holdfast status matches a pattern, and returns the match.
func (k kubernetes) awaitStatus(t *testing.T, pattern string) (match []string) {
	t.Helper()
	eventually(t, func() error {
		status := run(t, k.shell(command+"status 2>&1 || true"))
		if match = regexp.MustCompile(pattern).FindStringSubmatch(status); match == nil {
			return fmt.Errorf("got the status\n%s\nwant %s", status, pattern)
		}
		return nil
	})
	return match
}

// machinesOfNodes returns the machine of each node.
func (k kubernetes) machinesOfNodes(t *testing.T) map[string]string {
	t.Helper()
	machines := map[string]string{}
	for line := range strings.Lines(run(t, k.shell("kubectl get pods -l part=node --no-headers -o custom-columns=:metadata.name,:spec.nodeName"))) {
		fields := strings.Fields(line)
		machines[fields[0]] = fields[1]
	}
	return machines
}

func testManifest(t *testing.T, k kubernetes) {
	k.follow(t, "holdfast bundle create holdfast")
	k.awaitHealthy(t)
	check(t, k.prints("kubectl get pods -o jsonpath={..qosClass} | xargs -n1 | uniq", "Burstable"))
	t.Run("clients in another namespace", func(t *testing.T) { testOtherNamespace(t, k) })
	t.Run("commands", func(t *testing.T) { testCommands(t, k) })
	t.Run("drain", func(t *testing.T) { testDrain(t, k) })
	t.Run("lost volumes", func(t *testing.T) { testLostVolumes(t, k) })
}

// startClient starts a pod in the namespace default. It has the binaries of its machine.
const startClient = `
	kubectl create -n default -f - <<-END
		apiVersion: v1
		kind: Pod
		metadata: {name: client}
		spec:
		  containers:
		    - name: client
		      image: pause:latest
		      imagePullPolicy: Never
		      volumeMounts: [{name: usr, mountPath: /usr}, {name: usr, mountPath: /lib, subPath: lib}, {name: usr, mountPath: /lib64, subPath: lib64}]
		  volumes: [{name: usr, hostPath: {path: /usr}}]
	END
	kubectl wait -n default --for condition=Ready --timeout 5m pod/client`

// testOtherNamespace checks the names of the servers, and that a client needs a token.
func testOtherNamespace(t *testing.T, k kubernetes) {
	run(t, k.shell(startClient))
	defer func() { run(t, k.shell("kubectl delete -n default pod/client")) }()
	const inPod = "kubectl exec -i -n default client -- "
	token := k.newSecureClient(t).token
	run(t, k.shell(inPod+"tee /dev/shm/ca.crt <ca.crt"))

	const curl = inPod + "curl -sS --cacert /dev/shm/ca.crt "
	for _, host := range []string{"holdfast.shop", "holdfast.shop.svc", "holdfast.shop.svc.cluster.local"} {
		run(t, k.shell(curl+"--fail-with-body --oauth2-bearer "+token+" -X PUT -d hello https://"+host+":7070/v1/kv/shop/greeting"))
	}
	check(t, k.prints(curl+"-o /dev/null -w '%{http_code}' https://holdfast.shop:7070/v1/kv/shop/greeting", "401"))
	check(t, k.prints(inPod+"env HOLDFAST_TOKEN="+token+" holdfast get shop/greeting --certs-dir /dev/shm --server holdfast.shop:7070", "hello"))

	redis := inPod + "env REDISCLI_AUTH=" + token + " redis-cli --tls --cacert /dev/shm/ca.crt "
	advertised := strings.Fields(run(t, k.shell(redis+`-h holdfast.shop -p 16379 cluster nodes | grep -o '[^ ]*:16379' | sort -u`)))
	if len(advertised) != 3 {
		t.Fatalf("got the Redis Cluster addresses %q, want 3", advertised)
	}
	for _, address := range advertised {
		check(t, k.prints(redis+"-c -u redis://"+address+" get shop/greeting", "hello"))
	}
	check(t, k.prints(redis+`-h holdfast.shop eval 'return 6 * 7' 0`, "42"))
}

// These commands write files, although the root is read-only.
func testCommands(t *testing.T, k kubernetes) {
	run(t, k.shell(command+"put exported value --server holdfast:7070"))
	check(t, k.prints(command+"export --snapshot | grep -c exported", "1"))
	run(t, k.shell(command+"backup create /tmp/backups --initialized=false\n"+command+"backup verify --restore /tmp/backups"))
	k.follow(t, "kubectl exec coordinator-0 -- holdfast debug")
	archive, err := zip.OpenReader(filepath.Join(k.root, "root/debug.zip"))
	check(t, err)
	check(t, archive.Close())
}

// The machine has a coordinator and a node. Their volumes are local, so both wait for its return.
func testDrain(t *testing.T, k kubernetes) {
	both := run(t, k.shell("kubectl get pods -o jsonpath={..nodeName} | xargs -n1 | sort | uniq -d | sed -n 1p"))
	k.newSecureClient(t).during(t, func() {
		run(t, k.shell("kubectl drain --timeout 5m "+both))
		k.await(t, "kubectl get pods | grep -c Pending", "2")
		run(t, k.shell("kubectl uncordon "+both))
		k.awaitHealthy(t)
	})
}

// A coordinator and a node lose their volumes.
func testLostVolumes(t *testing.T, k kubernetes) {
	k.newSecureClient(t).during(t, func() {
		k.follow(t, "kubectl delete pvc data-coordinator-1")
		k.follow(t, "kubectl delete pvc data-coordinator-1", "coordinator-1", "node-1")
		named := k.awaitStatus(t, "`holdfast (coordinators replace coordinator-1 .*?)`")[1]
		k.follow(t, command+named)
		k.awaitHealthy(t)
	})
}

// A running cluster gets TLS from secrets, and then a node, backups and monitoring.
func testSecrets(t *testing.T, k kubernetes) {
	k.follow(t, "helm install holdfast scripts/deploy/chart --set image.name", "=cert-manager", "=none")
	k.follow(t, upgrade+"--set-json")
	check(t, k.prints("kubectl get networkpolicy holdfast -o 'jsonpath={..namespaceSelector.matchLabels.*}'", "web"))
	k.awaitHealthy(t)

	k.follow(t, "holdfast bundle create shop")
	if notes := k.follow(t, upgrade+"--set tls.source=secrets"); !strings.Contains(notes, "delete pods -l app=holdfast") {
		t.Errorf("got the notes\n%s\nwant the command that restarts all pods", notes)
	}
	k.await(t, "kubectl get pods coordinator-2 node-2 -o yaml | grep -c 'name: HOLDFAST_CERTS_DIR'", "2")
	keys, err := k.newClient(t).writeKeys("stalled")
	check(t, err)

	began := time.Now()
	k.follow(t, "kubectl delete pods -l app=holdfast")
	k.awaitHealthy(t)
	t.Logf("healthy with TLS after %v", time.Since(began).Round(time.Second))
	c := k.newSecureClient(t)
	c.wantKeys(t, keys)

	anonymous := *c
	anonymous.token = ""
	if _, err := anonymous.request("GET", "/v1/kv/"+keys[0], ""); err == nil {
		t.Error("a client without a token read a key")
	}

	k.follow(t, "holdfast bundle create shop", "--kubernetes shop", "--kubernetes shop --nodes 4")
	run(t, k.shell(upgrade+"--set nodes=4"))
	k.awaitHealthy(t)

	t.Run("backups", func(t *testing.T) { testBackups(t, k, c) })
	t.Run("monitoring", func(t *testing.T) { testMonitoring(t, k) })
}

// The schedule writes to a server with a private CA. Commands also reach one that the image's root certificates trust.
func testBackups(t *testing.T, k kubernetes, c *serviceClient) {
	public := k.startS3(t, "public", 9000)
	private := k.startS3(t, "private", 9001)
	c.during(t, func() {
		k.follow(t, "(umask 077; openssl rand", "=ID", "=minioadmin", "=SECRET", "=minioadmin",
			"--from-file=backup.key", "--from-file=backup.key --from-file=ca.crt=s3/private/public.crt",
			"s3://shop-backups/production", "'"+private+"' --set backups.changesEvery=10s")
		k.awaitHealthy(t)
	})
	k.awaitSchedule(t)
	succeeds(t, func() *exec.Cmd { return k.shell(command + "backup verify '" + private + "'") })
	outside := "AWS_ACCESS_KEY_ID=minioadmin AWS_SECRET_ACCESS_KEY=minioadmin SSL_CERT_FILE=s3/private/public.crt holdfast backup verify '" + private + "'"
	run(t, k.shell(outside+" --encryption-key-file backup.key"))
	if _, err := try(k.shell(outside)); err == nil {
		t.Error("a backup was verified without its key")
	}
	run(t, k.shell(command+"backup init '"+public+"'"))
	run(t, k.shell(command+"backup create '"+public+"'"))

	// With backups.changesEvery, change files follow the base backup.
	_, err := c.writeKeys("continuous")
	check(t, err)
	k.awaitStatus(t, `Restorable .* newest recovery point`)
	k.await(t, outside+" --encryption-key-file backup.key | grep -cE '[1-9][0-9]* intact change file'", "1")
}

// awaitSchedule waits until the chart's job has set the schedule of backups.
func (k kubernetes) awaitSchedule(t *testing.T) {
	t.Helper()
	run(t, k.shell("kubectl wait --for condition=Complete --timeout 5m job -l app=holdfast-backups"))
}

// The API server checks the objects against the operator's definitions. curl then does what the PodMonitor says.
func testMonitoring(t *testing.T, k kubernetes) {
	const definitions = "example/prometheus-operator-crd/monitoring.coreos.com_"
	k.installDefinitions(t, "github.com/prometheus-operator/prometheus-operator@v0.93.0", definitions+"podmonitors.yaml", definitions+"prometheusrules.yaml")
	k.follow(t, upgrade+"--set monitoring.enabled=true")
	k.follow(t, "kubectl exec coordinator-0 -- holdfast token create --role viewer")
	k.await(t, `
		field() { kubectl get podmonitor holdfast -o "jsonpath={.spec.podMetricsEndpoints[0].$1}"; }
		secret() { kubectl get secret $(field $1.name) -o "go-template={{index .data \"$(field $1.key)\" | base64decode}}"; }
		secret tlsConfig.ca.secret >scrape.crt
		token=$(secret authorization.credentials)
		url=$(field scheme)://$(field tlsConfig.serverName)/metrics
		kubectl get pods -l app=holdfast --no-headers -o "custom-columns=:status.podIP,:spec.containers[0].ports[?(@.name==\"$(field port)\")].containerPort" |
			while read -r ip port; do curl -fsS --cacert scrape.crt --oauth2-bearer "$token" --connect-to "::$ip:$port" -H "Host: $ip:$port" $url; done |
			grep -c '^holdfast_certificate_reload_failed 0'`, run(t, k.shell("kubectl get pods -l app=holdfast -o name | wc -l")))
	check(t, k.prints("kubectl get prometheusrule holdfast -o jsonpath={..alert} | wc -w",
		run(t, k.shell("grep -c -- '- alert:' scripts/deploy/monitoring/alerts.yml"))))
	check(t, k.prints(`kubectl get configmap holdfast-dashboard -o 'jsonpath={.data.holdfast\.json}' | cmp - scripts/deploy/monitoring/dashboard.json`, ""))
}

// A cluster in three zones gets its certificates from cert-manager. Neither a renewal nor another node restarts a pod.
func testCertManager(t *testing.T, k kubernetes) {
	const definitions = "deploy/crds/cert-manager.io_"
	k.installDefinitions(t, "github.com/cert-manager/cert-manager", definitions+"issuers.yaml",
		definitions+"clusterissuers.yaml", definitions+"certificates.yaml", definitions+"certificaterequests.yaml")
	run(t, shell(`cp "$1/bin/tools/cert-manager" "$2/usr/local/bin"`, repository, k.root))
	run(t, k.shell(defineDaemon+"\ndaemon cert-manager cert-manager"))
	zones := map[string]string{"m1": "a", "m2": "a", "m3": "b", "m4": "c"}
	for machine, zone := range zones {
		run(t, k.shell("kubectl label node "+machine+" topology.kubernetes.io/zone="+zone))
	}
	k.follow(t, install+"--set tls.source=cert-manager")
	k.awaitHealthy(t)
	k.wantZones(t, zones)

	c := k.newSecureClient(t)
	pods := run(t, k.shell(podIDs))
	c.during(t, func() {
		k.renewCertificates(t)
		run(t, k.shell(upgrade+"--set nodes=4"))
		k.awaitHealthy(t)
	})
	k.wantZones(t, zones)
	check(t, k.prints(podIDs, pods))
}

// wantZones checks that each node knows the zone of its machine, and that all three zones have nodes.
func (k kubernetes) wantZones(t *testing.T, zones map[string]string) {
	t.Helper()
	want := k.machinesOfNodes(t)
	for node, machine := range want {
		want[node] = zones[machine]
	}
	var listed struct{ Nodes []struct{ ID, Zone string } }
	check(t, json.Unmarshal([]byte(run(t, k.shell(command+"nodes --json"))), &listed))
	got := map[string]string{}
	for _, n := range listed.Nodes {
		got[n.ID] = n.Zone
	}
	if !maps.Equal(got, want) || len(slices.Compact(slices.Sorted(maps.Values(got)))) != 3 {
		t.Errorf("got the zones %v, want %v, and three different ones", got, want)
	}
}

// renewCertificates does what cmctl renew does, first for the CA. It returns when all servers present new certificates.
func (k kubernetes) renewCertificates(t *testing.T) {
	t.Helper()
	const serials = `
		kubectl get pods --no-headers -o custom-columns=:status.podIP,:spec.containers[0].ports[0].containerPort |
			while read -r ip port; do openssl s_client -connect $ip:$port </dev/null 2>/dev/null | openssl x509 -noout -serial; done`
	run(t, k.shell(serials+` >old-serials
		for name in holdfast-{ca,admin,{coordinator,node}-{0..2}}; do
			kubectl patch certificate $name --subresource status --type json \
				-p '[{"op": "add", "path": "/status/conditions/-", "value": {"type": "Issuing", "status": "True", "reason": "ManuallyTriggered"}}]'
			kubectl wait --for jsonpath={.status.revision}=2 --timeout 5m certificate/$name
		done`))
	k.await(t, serials+" | grep -vcFf old-serials", "6")
}

// One value lets the cluster run on one machine, and status says what that risks.
func testTrial(t *testing.T, k kubernetes) {
	run(t, k.shell("kubectl cordon m2 m3 m4"))
	k.follow(t, install+"--set trial=true")
	k.awaitService(t)
	_, err := k.newClient(t).writeKeys("trial")
	check(t, err)
	k.awaitStatus(t, `Warning: .*machine`)
}

// Five nodes share four machines. The cluster shrinks as documented, grows again, and survives shrinking without a drain.
func testScale(t *testing.T, k kubernetes) {
	run(t, k.shell(install+"--set trial=true,flags.coordinator.partitions=32,flags.coordinator.replace-after=30s "+
		"--set nodes=5,flags.coordinator.expect-nodes=5"))
	k.awaitHealthy(t)
	k.awaitSpread(t)
	c := k.newClient(t)
	keys, err := c.writeKeys("five")
	check(t, err)

	c.during(t, func() {
		k.follow(t, "kubectl exec coordinator-0 -- holdfast drain")
		k.follow(t, upgrade+"--set nodes=3")
		k.follow(t, "kubectl exec coordinator-0 -- holdfast remove")
		// node-3 and node-4 get different machines, so that some partitions have both.
		run(t, k.shell(upgrade+"--set nodes=4 --wait"))
		run(t, k.shell("kubectl cordon "+k.machinesOfNodes(t)["node-3"]))
		k.follow(t, upgrade+"--set nodes=5")
		k.awaitHealthy(t)
		k.awaitSpread(t)
	})

	k.follow(t, upgrade+"--set nodes=3")
	k.awaitStatus(t, "Critical: .* rejects? writes")
	eventually(t, func() error {
		_, err := c.writeKeys("three")
		return err
	})
	c.wantKeys(t, keys)
}

// awaitSpread waits until each node has a share of the replicas, and no machine has two of one partition.
func (k kubernetes) awaitSpread(t *testing.T) {
	t.Helper()
	machines := k.machinesOfNodes(t)
	c := k.newClient(t)

	eventually(t, func() error {
		body, err := c.request("GET", "/v1/partitions", "")
		if err != nil {
			return err
		}
		var listed struct{ Partitions []struct{ Replicas []string } }
		check(t, json.Unmarshal([]byte(body), &listed))

		replicas := map[string]int{}
		for i, p := range listed.Partitions {
			used := map[string]bool{}
			for _, node := range p.Replicas {
				used[machines[node]] = true
				replicas[node]++
			}
			if len(used) != 3 {
				return fmt.Errorf("partition %d has the replicas %v, want three machines of %v", i, p.Replicas, machines)
			}
		}

		for node := range machines {
			if replicas[node] < len(listed.Partitions)/4 {
				return fmt.Errorf("got the replicas %v, want a share for %s", replicas, node)
			}
		}
		return nil
	})
}
