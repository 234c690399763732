package bundle

import (
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// Kubernetes describes a cluster that runs from the Helm chart. The names of secrets, pods and services in this file
// must match the chart's.
type Kubernetes struct {
	Namespace string   `yaml:"namespace"`
	Nodes     int      `yaml:"nodes"`
	Hosts     []string `yaml:"hosts,omitempty"` // additional host names in every pod's certificate
}

// maxPods keeps a mistyped number from filling the memory with certificates.
const maxPods = 1000

// namespaceName matches the names that Kubernetes accepts for a namespace.
var namespaceName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)

// addSecrets records the requested nodes in the cluster's description. It then adds a manifest with one secret for
// each new pod or, in a renewal, for every pod.
func (c *creation) addSecrets() error {
	if err := c.checkKubernetes(); err != nil {
		return err
	}

	oldNodes := c.updateDeployment()
	owners := c.secretOwners(oldNodes)
	if len(owners) == 0 {
		return fmt.Errorf("cluster %s already has the secrets of %d nodes: "+
			"give a higher --nodes, or use --renew for new certificates", c.Name, oldNodes)
	}

	var manifest []byte
	for _, owner := range owners {
		secret, err := c.issueSecret(owner)
		if err != nil {
			return err
		}
		manifest = append(manifest, encodeYAML("---\n", secret)...)
	}
	description := "secrets in the namespace " + c.cluster.Kubernetes.Namespace
	c.addOutput("secrets.yaml", "kubectl apply -f", description, manifest)
	return nil
}

// updateDeployment applies the request to c.cluster.Kubernetes, and returns the previous number of nodes.
func (c *creation) updateDeployment() (oldNodes int) {
	if c.isNew {
		c.cluster.Kubernetes = &Kubernetes{Namespace: c.Namespace, Hosts: c.Hosts}
	}

	deployment := c.cluster.Kubernetes
	oldNodes = deployment.Nodes
	if c.Pods != 0 {
		deployment.Nodes = c.Pods
	} else if deployment.Nodes == 0 {
		deployment.Nodes = coordinatorCount // by default, there are as many nodes as coordinators
	}
	return oldNodes
}

// secretOwners returns the identities that need a secret: all of them for a new cluster or a renewal, and otherwise
// only the nodes beyond the first oldNodes.
func (c *creation) secretOwners(oldNodes int) []certs.Identity {
	nodes := c.cluster.Kubernetes.Nodes
	if !c.isNew && !c.Renew {
		return pods(certs.Node, oldNodes, nodes)
	}
	admin := []certs.Identity{{Role: certs.Client, Name: adminName}}
	return slices.Concat(pods(certs.Coordinator, 0, coordinatorCount), admin, pods(certs.Node, 0, nodes))
}

// checkKubernetes validates a request for a cluster in Kubernetes.
func (c *creation) checkKubernetes() error {
	switch {
	case c.Pods < 0 || c.Pods > maxPods:
		return fmt.Errorf("--nodes %d: want 1 to %d", c.Pods, maxPods)
	case c.Pods != 0 && c.Renew:
		return errors.New("--renew adds no nodes: leave --nodes out")
	case c.Partitions != 0:
		return errors.New("--partitions has no effect in Kubernetes: the chart configures the servers")
	case c.isNew && !namespaceName.MatchString(c.Namespace):
		return fmt.Errorf("--kubernetes %q: want a namespace of up to 63 lower-case letters, digits and '-'",
			c.Namespace)
	case !c.isNew:
		return c.checkSameDeployment()
	}
	return nil
}

// checkSameDeployment checks that a request for an existing cluster agrees with how that cluster was created.
func (c *creation) checkSameDeployment() error {
	k := c.cluster.Kubernetes
	switch {
	case k == nil:
		return fmt.Errorf("cluster %s runs on machines: give the cluster in Kubernetes another name", c.Name)
	case c.Namespace != "" && c.Namespace != k.Namespace:
		return fmt.Errorf("cluster %s is in the namespace %s: give the cluster in %s another name",
			c.Name, k.Namespace, c.Namespace)
	case len(c.Hosts) > 0 && !slices.Equal(c.Hosts, k.Hosts):
		return fmt.Errorf("the pods of cluster %s use the additional hosts %q: "+
			"to change them, edit %s in %s, and use --renew", c.Name, k.Hosts, ClusterFile, c.dir)
	}
	return nil
}

// pods returns the identities of a StatefulSet's pods with the ordinals in [first, end).
func pods(role certs.Role, first, end int) (all []certs.Identity) {
	for i := first; i < end; i++ {
		all = append(all, certs.Identity{Role: role, Name: fmt.Sprintf("%s-%d", role, i)})
	}
	return all
}

// issueSecret issues a certificate and returns the manifest of the TLS secret that holds it.
func (c *creation) issueSecret(owner certs.Identity) (map[string]any, error) {
	k := c.cluster.Kubernetes
	var hosts []string
	if owner.Role != certs.Client {
		// Clients reach a server by the name of its pod, or by any name of the chart's service.
		service := "holdfast." + k.Namespace
		pod := owner.Name + ".holdfast-peers." + k.Namespace + ".svc"
		hosts = []string{pod, "holdfast", service, service + ".svc", service + ".svc.cluster.local"}
		hosts = append(hosts, k.Hosts...)
	}

	files := archive{}
	if err := c.issue(files, archiveRoot, owner.Role, owner.Name, hosts...); err != nil {
		return nil, err
	}

	certificate, key := certs.Files(owner.Role)
	encode := base64.StdEncoding.EncodeToString
	return map[string]any{
		"apiVersion": "v1",
		"kind":       "Secret",
		"type":       "kubernetes.io/tls",
		"metadata":   map[string]string{"name": "holdfast-" + owner.Name, "namespace": k.Namespace},
		"data": map[string]string{
			"ca.crt":  encode(files[certs.CAFile]),
			"tls.crt": encode(files[certificate]),
			"tls.key": encode(files[key]),
		},
	}, nil
}
