package bundle

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// Kubernetes is a cluster that the Helm chart runs. The chart fixes the names of the secrets, the pods and the services.
type Kubernetes struct {
	Namespace string   `yaml:"namespace"`
	Nodes     int      `yaml:"nodes"`
	Hosts     []string `yaml:"hosts,omitempty"` // further hosts in the certificates of all pods
}

// maxPods keeps a mistyped number from filling the memory with certificates.
const maxPods = 1000

var namespaceName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)

// addSecrets adds a file with a secret for each pod that has none yet, or for all pods of a renewal.
func (c *creation) addSecrets() error {
	if err := c.checkKubernetes(); err != nil {
		return err
	}
	if c.isNew {
		c.cluster.Kubernetes = &Kubernetes{Namespace: c.Namespace, Hosts: c.Hosts}
	}
	k := c.cluster.Kubernetes
	firstNode := k.Nodes
	k.Nodes = cmp.Or(c.Pods, k.Nodes, groupSize)
	var owners []certs.Identity
	if c.isNew || c.Renew {
		firstNode = 0
		owners = append(pods(certs.Coordinator, 0, groupSize), certs.Identity{Role: certs.Client, Name: adminName})
	}
	owners = append(owners, pods(certs.Node, firstNode, k.Nodes)...)
	if len(owners) == 0 {
		return fmt.Errorf("cluster %s already has the secrets of %d nodes: give a higher --nodes, or use --renew for new certificates", c.Name, firstNode)
	}
	var text []byte
	for _, owner := range owners {
		secret, err := c.secret(owner)
		if err != nil {
			return err
		}
		text = append(text, encodeYAML("---\n", secret)...)
	}
	c.addOutput("secrets.yaml", "kubectl apply -f", "secrets in the namespace "+k.Namespace, text)
	return nil
}

func (c *creation) checkKubernetes() error {
	k := c.cluster.Kubernetes
	switch {
	case c.Pods < 0 || c.Pods > maxPods:
		return fmt.Errorf("--nodes %d: want 1 to %d", c.Pods, maxPods)
	case c.Pods != 0 && c.Renew:
		return errors.New("--renew adds no nodes: leave --nodes out")
	case c.Partitions != 0:
		return errors.New("--partitions has no effect in Kubernetes: the chart configures the servers")
	case c.isNew && !namespaceName.MatchString(c.Namespace):
		return fmt.Errorf("--kubernetes %q: want a namespace of up to 63 lower-case letters, digits and '-'", c.Namespace)
	case c.isNew:
		return nil
	case k == nil:
		return fmt.Errorf("cluster %s runs on machines: give the cluster in Kubernetes another name", c.Name)
	case cmp.Or(c.Namespace, k.Namespace) != k.Namespace:
		return fmt.Errorf("cluster %s is in the namespace %s: give the cluster in %s another name", c.Name, k.Namespace, c.Namespace)
	case len(c.Hosts) > 0 && !slices.Equal(c.Hosts, k.Hosts):
		return fmt.Errorf("the pods of cluster %s have the further hosts %q: to change them, edit %s in %s, and use --renew", c.Name, k.Hosts, ClusterFile, c.dir)
	}
	return nil
}

// pods returns the identities of a StatefulSet's pods, from the ordinal first to the one before end.
func pods(role certs.Role, first, end int) (all []certs.Identity) {
	for i := first; i < end; i++ {
		all = append(all, certs.Identity{Role: role, Name: fmt.Sprintf("%s-%d", role, i)})
	}
	return all
}

func (c *creation) secret(owner certs.Identity) (map[string]any, error) {
	k := c.cluster.Kubernetes
	var hosts []string
	if owner.Role != certs.Client {
		service := "holdfast." + k.Namespace
		hosts = append([]string{owner.Name + ".holdfast-peers." + k.Namespace + ".svc", "holdfast", service, service + ".svc", service + ".svc.cluster.local"}, k.Hosts...)
	}
	files := archive{}
	if err := c.issue(files, "", owner.Role, owner.Name, hosts...); err != nil {
		return nil, err
	}
	certificate, key := certs.Files(owner.Role)
	encode := base64.StdEncoding.EncodeToString
	return map[string]any{
		"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
		"metadata": map[string]string{"name": "holdfast-" + owner.Name, "namespace": k.Namespace},
		"data":     map[string]string{"ca.crt": encode(files[certs.CAFile]), "tls.crt": encode(files[certificate]), "tls.key": encode(files[key])},
	}, nil
}
