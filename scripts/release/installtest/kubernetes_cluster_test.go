package installtest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// kubernetes is a cluster of the machines m1 to m4, which all run pods. m4 also has the control plane, and is the
// operator's computer. Only m4 runs kube-proxy: the others route the addresses of services to it.
//
// The machines' cgroups have no controllers, so nothing enforces a pod's limits.
type kubernetes struct {
	machine // m4
	network network
}

const kubernetesMachines = 4

// kubernetesTool returns the path of a binary of environment.yml.
func kubernetesTool(name string) string {
	return filepath.Join(repository, "bin/tools/kubernetes/bin", name)
}

// prepareMachine takes the machine's number. Only the settings of the machine's own network become writable.
const prepareMachine = `
	hostname m$1
	echo "127.0.0.1 localhost m$1" >/etc/hosts
	echo "nameserver 10.0.0.4" >/etc/resolv.conf
	mount --make-rshared /
	mount -t proc proc /mnt
	mount --bind /mnt/sys/net /proc/sys/net
	umount /mnt
	echo 1 >/proc/sys/net/ipv4/ip_forward
	for i in 1 2 3 4; do
		[ $i = $1 ] || ip route add 10.244.$i.0/24 via 10.0.0.$i
	done
	if [ $1 = 4 ]; then ip route add 10.96.0.0/24 dev eth0; else ip route add 10.96.0.0/24 via 10.0.0.4; fi
	mkdir .kube
	cat >.kube/config <<-END
		apiVersion: v1
		kind: Config
		current-context: test
		contexts: [{name: test, context: {cluster: test, user: test}}]
		users: [{name: test, user: {token: test}}]
		clusters: [{name: test, cluster: {server: "https://10.0.0.4:6443", insecure-skip-tls-verify: true}}]
	END`

// defineDaemon defines a command that starts a binary as a unit. A failed test shows the logs of such units.
const defineDaemon = `
	daemon() {
		systemd-run --quiet --collect --same-dir --unit "holdfast-$1" -p Restart=always -p RestartSec=2 -E HOME=/root -E KUBECONFIG=/root/.kube/config "${@:2}"
	}`

const startControlPlane = defineDaemon + `
	echo test,admin,1,system:masters >tokens
	openssl genrsa -out accounts.key 2048
	daemon etcd etcd --data-dir etcd --unsafe-no-fsync
	daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 10.0.0.4 --cert-dir apiserver \
		--token-auth-file tokens --authorization-mode RBAC --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP \
		--service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer https://test`

const startControllers = defineDaemon + `
	daemon controllers kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0 \
		--service-account-private-key-file accounts.key --root-ca-file apiserver/apiserver.crt --node-monitor-grace-period 5m
	daemon scheduler kube-scheduler --kubeconfig .kube/config --leader-elect=false --secure-port 0
	daemon proxy kube-proxy --kubeconfig .kube/config --masquerade-all --conntrack-max-per-core 0 --oom-score-adj 0
	cat >Corefile <<-END
		cluster.local {
			kubernetes {
				kubeconfig /root/.kube/config
			}
		}
		. {
			template ANY ANY {
				rcode NXDOMAIN
			}
		}
	END
	daemon dns coredns`

// startKubelet takes the machine's number. The kubelet insists on three settings of the whole kernel. It gets
// plain files in their place.
const startKubelet = defineDaemon + `
	for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
		file=$(mktemp -p /run)
		echo ${setting#*=} >$file
		mount --bind $file /proc/sys/${setting%=*}
	done
	ln -s null /dev/kmsg
	mkdir -p /etc/cni/net.d
	cat >/etc/cni/net.d/pods.conflist <<-END
		{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
		 "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24"}}]}
	END
	cat >/etc/containerd/config.toml <<-END
		version = 2
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "pause:latest"
		disable_cgroup = true
		disable_apparmor = true
		restrict_oom_score_adj = true
		cni.bin_dir = "/usr/lib/cni"
	END
	systemctl restart containerd
	ctr -n k8s.io images import images.tar
	cat >kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		clusterDNS: [10.0.0.4]
		clusterDomain: cluster.local
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupsPerQOS: false
		enforceNodeAllocatable: []
		failSwapOn: false
		oomScoreAdj: 0
		localStorageCapacityIsolation: false
		evictionHard: {memory.available: 0%}
		imageGCHighThresholdPercent: 100
		syncFrequency: 10s # a changed secret reaches its pods within this time
	END
	daemon kubelet kubelet --config kubelet.yaml --kubeconfig .kube/config --node-ip 10.0.0.$1
	mkdir -p /volumes/{1..30}`

// createVolumes creates local volumes, so a pod stays on the machine of its volume.
const createVolumes = `
	kubectl create -f - <<-END
		apiVersion: storage.k8s.io/v1
		kind: StorageClass
		metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
		provisioner: kubernetes.io/no-provisioner
		volumeBindingMode: WaitForFirstConsumer
	END
	for volume in m{1..4}-{1..30}; do cat <<-END; done | kubectl create -f -
		---
		apiVersion: v1
		kind: PersistentVolume
		metadata: {name: $volume}
		spec:
		  capacity: {storage: 20Gi}
		  accessModes: [ReadWriteOnce]
		  storageClassName: local
		  local: {path: /volumes/${volume#*-}}
		  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [${volume%-*}]}]}]}}
	END`

// createS3Certificates makes self-signed certificates for two S3 servers. The image has "public" as its root certificate.
const createS3Certificates = `
	for trust in public private; do
		mkdir -p "$1/$trust"
		openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$trust -addext subjectAltName=IP:10.0.0.4 \
			-keyout "$1/$trust/private.key" -out "$1/$trust/public.crt"
	done`

func startKubernetes(t *testing.T) kubernetes {
	t.Helper()
	debian := newDebian(t, "containerd", "runc", "containernetworking-plugins", "catatonit", "iproute2", "iptables",
		"conntrack", "openssl", "curl", "redis-tools")
	home := filepath.Join(debian, "root")
	run(t, shell(createS3Certificates, filepath.Join(home, "s3")))
	writeImages(t, debian, filepath.Join(home, "s3/public/public.crt"))
	run(t, exec.Command("cp", kubernetesTool("kubelet"), filepath.Join(debian, "usr/local/bin")))

	k := kubernetes{network: newNetwork(t)}
	run(t, k.network.shell("ip route add 10.96.0.0/24 via 10.0.0.4"))
	var machines []machine
	for i := 1; i <= kubernetesMachines; i++ {
		k.machine = startMachine(t, debian, k.network, i)
		run(t, k.shell(fmt.Sprint("set ", i, prepareMachine)))
		machines = append(machines, k.machine)
	}

	run(t, shell(`
		cp "$1"/{etcd,coredns,kube-apiserver,kube-controller-manager,kube-scheduler,kube-proxy,kubectl,helm,minio} \
			"$3/usr/local/bin"
		mkdir "$3/root/scripts"
		cp -rL "$2/scripts/deploy" "$3/root/scripts"`, kubernetesTool(""), repository, k.root))

	run(t, k.shell(startControlPlane))
	k.await(t, "kubectl get --raw /readyz", "ok")
	run(t, k.shell(startControllers))

	for i, m := range machines {
		run(t, m.shell(fmt.Sprint("set ", i+1, startKubelet)))
	}
	run(t, k.shell(createVolumes))
	k.await(t, "kubectl get nodes | grep -cw Ready", fmt.Sprint(kubernetesMachines))
	return k
}

// writeImages saves three images as images.tar in the home directory of a Debian root: the current one, that of the
// previous release, and one for the pods' sandboxes. The current binary also becomes the
// operator's, and the directory "previous" receives the binary and the chart of the previous release.
func writeImages(t *testing.T, debian, roots string) {
	t.Helper()
	image := buildImage(t, repository, roots)
	run(t, exec.Command("cp", filepath.Join(unpack(t, image).root, "bin/holdfast"), filepath.Join(debian, "usr/local/bin")))

	sources := checkOutRelease(t, previousRelease)
	previous := buildImage(t, sources, roots)
	run(t, shell(`mkdir "$3"; cp -rL "$1/bin/holdfast" "$2/scripts/deploy/chart" "$3"`,
		unpack(t, previous).root, sources, filepath.Join(debian, "root/previous")))

	pause, err := mutate.AppendLayers(empty.Image, newLayer(t, filepath.Join(debian, "usr/bin/catatonit"), "/pause", "0:0"))
	check(t, err)
	pause, err = mutate.Config(pause, v1.Config{Entrypoint: []string{"/pause", "-P"}})
	check(t, err)

	images := map[string]v1.Image{imageName: image, previousImage: previous, "pause:latest": pause}
	tagged := map[name.Tag]v1.Image{}
	for text, image := range images {
		file, err := image.ConfigFile()
		check(t, err)
		file.OS = "linux"
		file.Architecture = runtime.GOARCH
		tag, err := name.NewTag(text)
		check(t, err)
		tagged[tag], err = mutate.ConfigFile(image, file)
		check(t, err)
	}
	check(t, tarball.MultiWriteToFile(filepath.Join(debian, "root/images.tar"), tagged))
}

// startS3 starts MinIO with the bucket "backups", and returns a URL in it. trust is a name of createS3Certificates.
func (k kubernetes) startS3(t *testing.T, trust string, port int) string {
	t.Helper()
	run(t, k.shell(defineDaemon+fmt.Sprintf("\ndaemon s3-%[1]s minio server --address :%[2]d --certs-dir s3/%[1]s /srv/%[1]s", trust, port)))
	t.Cleanup(func() { run(t, k.shell("systemctl stop holdfast-s3-"+trust+"; rm -r /srv/"+trust)) })
	endpoint := fmt.Sprint("https://10.0.0.4:", port)
	k.await(t, "curl -fsSk -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u minioadmin:minioadmin -H x-amz-content-sha256:UNSIGNED-PAYLOAD "+endpoint+"/backups", "")
	return "s3://backups/shop?endpoint=" + endpoint
}

// installDefinitions installs the custom resource definitions in the files of a Go module.
func (k kubernetes) installDefinitions(t *testing.T, module string, files ...string) {
	t.Helper()
	download := exec.Command("go", "mod", "download", "-C", filepath.Join(repository, ".ci/certmanager"), "-json", module)
	var downloaded struct{ Dir string }
	check(t, json.Unmarshal([]byte(run(t, download)), &downloaded))
	var documents []string
	for _, file := range files {
		documents = append(documents, readFile(t, downloaded.Dir, file))
	}
	check(t, os.WriteFile(filepath.Join(k.root, "root/definitions.yaml"), []byte(strings.Join(documents, "\n---\n")), 0o644))
	run(t, k.shell("kubectl create -f definitions.yaml"))
	succeeds(t, func() *exec.Cmd { return k.shell("kubectl wait --for condition=Established -f definitions.yaml") })
}
