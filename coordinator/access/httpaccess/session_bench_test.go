package httpaccess

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// BenchmarkToken measures what a token with a TTL costs an HTTP request and a Redis command.
func BenchmarkToken(b *testing.B) {
	a, _ := New(Settings{Enabled: true}, Server{Clock: clusterclock.New(clusterclock.Server{})})
	defer a.Close()
	token, text := access.NewToken(access.TokenRandomness{1})
	token.Role = "shop"
	token.ExpiresAt = access.TimeOf(time.Now().Add(time.Hour))
	a.SetPolicy(&access.Policy{Tokens: []access.Token{token}, Roles: []access.Role{{Name: "shop"}}})
	session, _ := a.Open(b.Context(), Client{Token: text, HasToken: true})

	b.Run("request", func(b *testing.B) {
		for b.Loop() {
			session.identify(b.Context(), text, true)
		}
	})
	b.Run("command", func(b *testing.B) {
		for b.Loop() {
			session.Renew()
		}
	})
}
