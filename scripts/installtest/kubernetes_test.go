package installtest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
)

type manifests struct {
	sets     []*apps.StatefulSet
	services map[string]*core.Service
	budgets  []*policy.PodDisruptionBudget
}

// decodeManifests rejects unknown kinds, and unknown, duplicate or mistyped fields.
func decodeManifests(text string) (manifests, error) {
	m := manifests{services: map[string]*core.Service{}}
	scheme := runtime.NewScheme()
	if err := errors.Join(apps.AddToScheme(scheme), core.AddToScheme(scheme), policy.AddToScheme(scheme)); err != nil {
		return m, err
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(text))); ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return m, nil
		} else if err != nil {
			return m, err
		}
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return m, err
		}
		switch o := object.(type) {
		case *apps.StatefulSet:
			m.sets = append(m.sets, o)
		case *core.Service:
			m.services[o.Name] = o
		case *policy.PodDisruptionBudget:
			m.budgets = append(m.budgets, o)
		default:
			return m, fmt.Errorf("the test does not know %T", o)
		}
	}
}

func TestManifestsAreDecodedStrictly(t *testing.T) {
	t.Parallel()
	text := readFile(t, repository, "scripts/deploy/kubernetes.yaml")
	_, err := decodeManifests(text)
	check(t, err)
	for right, wrong := range map[string]string{"readinessProbe": "readynessProbe", "fsGroup:": "fsgroup:", "replicas: 3": "replicas: three", "policy/v1": "policy/v2"} {
		if _, err := decodeManifests(strings.Replace(text, right, wrong, 1)); err == nil {
			t.Errorf("%q in place of %q was accepted", wrong, right)
		}
	}
}

type pod struct {
	name string
	host int
	set  *apps.StatefulSet
}

func (p pod) matches(selector map[string]string) bool {
	return len(selector) > 0 && labels.SelectorFromSet(selector).Matches(labels.Set(p.set.Spec.Template.Labels))
}

// All pods start together and pass their probes. Each pod behind the clients' service serves a key.
func testKubernetes(t *testing.T, image unpackedImage) {
	m, err := decodeManifests(readFile(t, repository, "scripts/deploy/kubernetes.yaml"))
	check(t, err)
	var pods []pod
	names := map[string]int{}
	for _, set := range m.sets {
		for i := range *set.Spec.Replicas {
			p := pod{fmt.Sprint(set.Name, "-", i), len(pods) + 1, set}
			pods = append(pods, p)
			if !p.matches(set.Spec.Selector.MatchLabels) || len(m.budgets) != 1 || !p.matches(m.budgets[0].Spec.Selector.MatchLabels) {
				t.Errorf("%s: want labels that its StatefulSet and the disruption budget select", p.name)
			}
			// Only such a service gives names to pods that are not ready yet.
			if s := m.services[set.Spec.ServiceName]; s != nil && s.Spec.ClusterIP == core.ClusterIPNone && s.Spec.PublishNotReadyAddresses && p.matches(s.Spec.Selector) {
				names[p.name+"."+s.Name] = p.host
			}
		}
	}
	n := newNetwork(t)
	for _, p := range pods {
		p.start(t, image, n, names)
	}
	for _, p := range pods {
		c := p.set.Spec.Template.Spec.Containers[0]
		for _, probe := range []*core.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
			to := fmt.Sprint(address(p.host), ":", probe.HTTPGet.Port.IntValue())
			eventually(t, func() error {
				_, err := n.request(to, "GET", "http://"+to+probe.HTTPGet.Path, "")
				return err
			})
		}
	}
	service := m.services["holdfast"]
	var endpoints []string
	for _, p := range pods {
		if p.matches(service.Spec.Selector) {
			endpoints = append(endpoints, fmt.Sprint(address(p.host), ":", service.Spec.Ports[0].Port))
		}
	}
	if len(pods) != 6 || len(endpoints) != 3 {
		t.Fatalf("got %d pods, and %d behind the service; want 6 and 3", len(pods), len(endpoints))
	}
	const url = "http://holdfast:7070/v1/kv/greeting"
	n.wantResponse(t, endpoints[0], "PUT", url, "hello", "")
	for _, to := range endpoints {
		n.wantResponse(t, to, "GET", url, "", "hello")
	}
}

// start does the kubelet's work. A new volume belongs to root, and only fsGroup opens it to the pod.
func (p pod) start(t *testing.T, image unpackedImage, n network, names map[string]int) {
	t.Helper()
	template := p.set.Spec.Template.Spec
	c := template.Containers[0]
	if c.Image != imageName || c.VolumeMounts[0].Name != p.set.Spec.VolumeClaimTemplates[0].Name {
		t.Fatalf("%s: want the image %s, with the claimed volume", p.name, imageName)
	}
	spec := containerSpec{host: p.host, names: names, volume: t.TempDir(), mountPath: c.VolumeMounts[0].MountPath}
	if s := template.SecurityContext; s != nil && s.FSGroup != nil {
		check(t, errors.Join(os.Chown(spec.volume, 0, int(*s.FSGroup)), os.Chmod(spec.volume, os.ModeSetgid|0o770)))
	}
	var references []string
	for _, v := range c.Env {
		if v.ValueFrom != nil && v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			v.Value = p.name
		}
		spec.env = append(spec.env, v.Name+"="+v.Value)
		references = append(references, "$("+v.Name+")", v.Value)
	}
	for _, arg := range c.Args {
		spec.args = append(spec.args, strings.NewReplacer(references...).Replace(arg))
	}
	image.start(t, n, spec)
}
