package client_test

import (
	"net/http/httptest"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// servers returns the address of a node that the examples and some tests share. Your applications name nodes of
// your cluster, as in "10.0.0.1:7070".
func servers() []string { return []string{sharedNode().URL} }

var sharedNode = sync.OnceValue(func() *httptest.Server { return memnet.NewHTTPServer(newFakeNode()) })

// withNode stops the shared node after the tests.
type withNode struct{ *testing.M }

// Run implements goleak.TestingM.
func (m withNode) Run() int {
	defer sharedNode().Close()
	return m.M.Run()
}

func TestMain(m *testing.M) {
	*client.DialTCP = memnet.DialHTTP
	goleak.VerifyTestMain(withNode{m})
}
