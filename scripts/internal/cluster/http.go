package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// httpClient opens a connection for each request: a member that is killed leaves no
// broken idle connection behind.
var httpClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// Response is a member's response to an HTTP request.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// URL returns the member's address with its scheme.
func (m *Member) URL() string {
	if m.IsExternal() {
		return m.url
	}
	if m.https != nil {
		return "https://" + m.HTTP
	}
	return "http://" + m.HTTP
}

// HTTPClient returns a client for requests to the member, with the certificate of the admin if the members
// have certificates.
func (m *Member) HTTPClient() *http.Client {
	if m.https != nil {
		return m.https
	}
	return httpClient
}

// Do sends a request to the member, once. headers are names and values in turn.
func (m *Member) Do(ctx context.Context, method, path, body string, headers ...string) (*Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, m.URL()+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	response, err := m.HTTPClient().Do(request)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.Name, err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, fmt.Errorf("%s: %s %s: %w", m.Name, method, path, err)
	}
	return &Response{Status: response.StatusCode, Header: response.Header, Body: string(text)}, nil
}

// Get reads a path of the member, within 2 s, and decodes its JSON unless into is nil.
// A status other than 200 is an error.
func (m *Member) Get(ctx context.Context, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	response, err := m.Do(ctx, http.MethodGet, path, "")
	if err != nil {
		return err
	}
	if response.Status != http.StatusOK {
		return fmt.Errorf("%s: GET %s: %d %.200s", m.Name, path, response.Status, response.Body)
	}
	if into == nil {
		return nil
	}
	if err := json.Unmarshal([]byte(response.Body), into); err != nil {
		return fmt.Errorf("%s: GET %s: %w", m.Name, path, err)
	}
	return nil
}

// Metrics are a member's Prometheus metrics by name.
type Metrics map[string]*dto.MetricFamily

// Metrics reads the member's metrics.
func (m *Member) Metrics(ctx context.Context) (Metrics, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	response, err := m.Do(ctx, http.MethodGet, "/metrics", "")
	if err != nil {
		return nil, err
	}
	if response.Status != http.StatusOK {
		return nil, fmt.Errorf("%s: GET /metrics: %d", m.Name, response.Status)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	return parser.TextToMetricFamilies(strings.NewReader(response.Body))
}

// Sum adds up the counters or gauges of a name that have these labels, given as names
// and values in turn.
func (m Metrics) Sum(name string, labels ...string) (sum float64) {
	for _, metric := range m[name].GetMetric() {
		matching := 0
		for _, l := range metric.GetLabel() {
			for i := 0; i < len(labels); i += 2 {
				if l.GetName() == labels[i] && l.GetValue() == labels[i+1] {
					matching += 2
				}
			}
		}
		if matching == len(labels) {
			sum += metric.GetCounter().GetValue() + metric.GetGauge().GetValue() + metric.GetUntyped().GetValue()
		}
	}
	return sum
}
