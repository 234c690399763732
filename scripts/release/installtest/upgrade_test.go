package installtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	previousRelease        = "0.8.0"
	previousImage          = "holdfast:" + previousRelease
	previousClusterVersion = "5"
	currentClusterVersion  = "6"
)

// checkOutRelease returns a directory with the sources of a release. It searches the log, as a clone may lack tags.
func checkOutRelease(t *testing.T, release string) (sources string) {
	t.Helper()
	sources = t.TempDir()
	run(t, shell(`
		commit=$(git -C "$1" log -1 --format=%H --grep="^release: $3\$")
		git clone --quiet --shared --no-checkout "$1" "$2"
		git -C "$2" checkout --quiet "${commit:?the history lacks this release: run git fetch --unshallow}"`,
		repository, sources, release))
	return sources
}

// An upgradable is a running cluster of the previous release.
type upgradable struct {
	admin    machine
	holdfast string // runs the command that follows it as the administrator
	client   *serviceClient

	// Both functions return when all servers run the other release.
	upgrade, rollBack func()
}

// checkUpgradeAndRollback upgrades the cluster, rolls it back, and upgrades it for good, all while a client writes.
func (u upgradable) checkUpgradeAndRollback(t *testing.T) {
	t.Helper()
	awaitHealthyAt := func(clusterVersion string) {
		t.Helper()
		u.admin.await(t, u.holdfast+`status | sed -En '1s/.*cluster version ([0-9]+),.*/\1/p'`, clusterVersion)
	}
	finish := func() *exec.Cmd { return u.admin.shell(u.holdfast + "upgrade finish") }

	// A new cluster begins with a lower version if one of its coordinators was slow.
	succeeds(t, finish)
	awaitHealthyAt(previousClusterVersion)
	keys, err := u.client.writeKeys("previous")
	check(t, err)

	u.client.during(t, func() {
		run(t, u.admin.shell(u.holdfast+"upgrade hold"))
		for _, changeRelease := range []func(){u.upgrade, u.rollBack, u.upgrade} {
			changeRelease()
			awaitHealthyAt(previousClusterVersion)
			u.client.wantKeys(t, keys)
		}

		succeeds(t, finish)
		awaitHealthyAt(currentClusterVersion)
		u.client.wantKeys(t, keys)
	})
}

// The cluster has TLS and scheduled backups, whose job runs again with each image while the servers restart.
func testChartUpgradeAndRollback(t *testing.T, k kubernetes) {
	bucket := "'" + k.startS3(t, "public", 9000) + "'"
	k.follow(t, "holdfast bundle create", "holdfast bundle", "cd previous; XDG_CONFIG_HOME=$PWD/config ./holdfast bundle")
	run(t, k.shell(`
		kubectl create secret generic holdfast-backups --from-literal=AWS_{ACCESS_KEY_ID,SECRET_ACCESS_KEY}=minioadmin
		helm install holdfast previous/chart --set tls.source=secrets,tls.clusterName=shop \
			--set backups.secret=holdfast-backups,backups.url=`+bucket+",image.name="+previousImage))

	awaitRelease := func(image string) {
		t.Helper()
		k.awaitHealthy(t)
		k.awaitSchedule(t)
		check(t, k.prints("kubectl get pods -l app=holdfast -o jsonpath={..spec..image} | xargs -n1 | uniq", image))
		check(t, k.prints("kubectl get networkpolicies -o jsonpath={..metadata.name}", "holdfast"))
		succeeds(t, func() *exec.Cmd { return k.shell(command + "backup verify " + bucket) })
	}
	awaitRelease(previousImage)

	upgradable{
		admin:    k.machine,
		holdfast: command,
		client:   k.newSecureClient(t),
		upgrade: func() {
			k.follow(t, "helm upgrade holdfast scripts/deploy/chart --reset-then-reuse-values")
			awaitRelease(imageName)
		},
		rollBack: func() {
			k.follow(t, "helm rollback")
			awaitRelease(previousImage)
		},
	}.checkUpgradeAndRollback(t)
}

// distForOnePlatform runs make dist among the sources $1 of the release $2, but only for Linux on the architecture $3.
// It searches for the tool, whose directory differs between releases.
const distForOnePlatform = `
	sed -i '/^var platforms = /s/{{.*}}/{{"linux", "'$3'"}}/' "$(find "$1/scripts" -path '*/dist/main.go')"
	make -C "$1" dist VERSION="v$2"`

// Three machines with the deb of the previous release follow docs/operate/upgrades.md.
func TestPackageUpgradeAndRollback(t *testing.T) {
	t.Parallel()
	sources := checkOutRelease(t, previousRelease)
	run(t, shell(distForOnePlatform, sources, previousRelease, runtime.GOARCH))
	site := newSite(t, sources)
	machines := site.takeTenSteps(t)
	run(t, site.admin.shell("holdfast bundle create shop --renew --out renewed"))
	site.copy(t, "renewed/shop-n1.tar", machines[0])

	block := forThisMachine.Replace(documented(t, "upgrades.md", "apt install ./"))
	installCurrent, restart, _ := strings.Cut(strings.TrimSpace(block), "\n")
	for _, m := range machines {
		run(t, exec.Command("install", "-D", "-m", "644", "-t", m.root+"/root/new", distFile(t, "*_"+runtime.GOARCH+".deb")))
	}
	installPrevious := forThisMachine.Replace(documented(t, "upgrades.md", "apt install --allow-downgrades"))

	// The package may arrive long before the restart, so a renewal must still reach the old servers.
	checkUpgrade(t, machines[0], installCurrent)
	run(t, machines[0].shell("holdfast bundle install --renew renewed/shop-n1.tar"))
	machines[0].await(t, "journalctl -u 'holdfast-*' | grep -c 'certificates reloaded'", "2")

	var clientsHost atomic.Int64
	clientsHost.Store(1)
	changeRelease := func(installPackage, clusterVersion string) {
		for i, m := range machines {
			// Like a load balancer, the test sends the client to a node that stays up.
			host := i + 1
			clientsHost.Store(int64(host%len(machines) + 1))

			checkUpgrade(t, m, installPackage)
			run(t, m.shell(strings.ReplaceAll(restart, address(1), address(host))))
			check(t, m.prints(supportedClusterVersions, clusterVersion))
			check(t, m.prints(restarts, "0 0"))
		}
	}
	upgradable{
		admin:    site.admin,
		holdfast: "holdfast ",
		client:   site.newClient(t, &clientsHost),
		upgrade:  func() { changeRelease(installCurrent, currentClusterVersion) },
		rollBack: func() { changeRelease(installPrevious, previousClusterVersion) },
	}.checkUpgradeAndRollback(t)

	for _, m := range machines {
		checkRestrictions(t, m)
	}
}

// supportedClusterVersions prints the highest cluster version of the running servers' binaries, once if they agree.
const supportedClusterVersions = `
	for unit in ` + units + `; do
		/proc/$(systemctl show --value -p MainPID $unit)/exe version | grep -oP 'cluster version\D*\K\d+'
	done | uniq`

// newClient returns a client with an application's token. Each request goes to the node that host names at that time.
func (s site) newClient(t *testing.T, host *atomic.Int64) *serviceClient {
	t.Helper()
	run(t, s.admin.shell("holdfast role set shop --grant read,write:shop/"))
	token := run(t, s.admin.shell("holdfast token create --role shop"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(readFile(t, s.admin.root, "root/.config/holdfast/shop/ca.crt")))

	dial := func(context.Context, string, string) (net.Conn, error) {
		node := address(int(host.Load()))
		conn, err := s.network.dial(node + ":7070")
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: node}), nil
	}
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true, DialTLSContext: dial}}
	return &serviceClient{Client: client, url: "https://localhost:7070", token: token}
}
