package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
)

// watchAttacks returns attacks with watches that resume after many changes. Each burst first takes a cursor and then
// writes the changes, because the history is too small to keep them from one burst to the next.
func watchAttacks(t *target) (attacks []*attack) {
	add := func(name string, initial bool, prefixOf func(number int) string) {
		var cursor atomic.Pointer[string]
		cursor.Store(new("")) // the mix may run without an earlier burst

		a := &attack{name: "resumed watches " + name, isEndless: true}
		a.prepare = func(ctx context.Context) error {
			text, err := t.currentCursor(ctx)
			if err != nil {
				return err
			}
			cursor.Store(&text)
			return t.fillMissedKeys(ctx)
		}
		a.connect = func(ctx context.Context, number int) (client, error) {
			body := fmt.Sprintf(`{"prefix":%q,"initial":%t,"values":true,"cursor":%q}`,
				prefixOf(number), initial, *cursor.Load())
			request := httpRequest{method: http.MethodPost, path: "/v1/watch", body: body}
			return t.httpAttack(request, false /* isForCoordinators */).connect(ctx, number)
		}
		attacks = append(attacks, a)
	}

	const longestPadding = 990
	add("of different quiet prefixes", false /* initial */, func(number int) string {
		return rand.Text() + strings.Repeat("x", number%longestPadding)
	})
	add("that start over", true /* initial */, func(int) string { return "medium" })
	add("with many changes", false /* initial */, func(int) string { return "missed/1" })
	return attacks
}

// fillMissedKeys writes enough small keys that a watch prefers its contents to skipping them.
func (t *target) fillMissedKeys(ctx context.Context) error {
	const keys = 4000
	command := []string{"MSET"}
	for i := range keys {
		command = append(command, fmt.Sprint("missed/", i), quotes[:100])
	}
	return t.store(ctx, command, command, command)
}

// currentCursor returns a cursor that is valid for every prefix without a hash tag.
func (t *target) currentCursor(ctx context.Context) (string, error) {
	c, err := t.connectHTTP(ctx, t.node(0).HTTP, 0, false)
	if err != nil {
		return "", err
	}
	defer c.Close()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://localhost/v1/watch?prefix=quiet", nil)
	if err != nil {
		return "", err
	}
	request.Header.Set("Authorization", "Bearer "+t.token)
	request.Header.Set("Accept", "application/x-ndjson")
	response, err := c.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	var message struct {
		Cursor string `json:"cursor"`
	}
	if err := json.NewDecoder(response.Body).Decode(&message); err != nil || message.Cursor == "" {
		return "", errors.Join(errors.New("a new watch has sent no cursor"), err)
	}
	return message.Cursor, nil
}
