package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// A watch begins with the current contents, and then shows every change.
func ExampleClient_Watch() {
	c := connect()
	ctx := context.Background()
	defer c.Close()

	for event, err := range c.Watch(ctx, "docs/", client.WithInitial()) {
		if err != nil {
			panic(err)
		}
		switch event.Kind {
		case client.EventResync:
			fmt.Println("forget everything")
		case client.EventItem:
			fmt.Println("there is", event.Key)
		case client.EventSynced:
			if _, err := c.Delete(ctx, "docs/a.txt"); err != nil { // usually another client does this
				panic(err)
			}
		case client.EventPut:
			fmt.Println("changed:", event.Key)
		case client.EventDelete:
			fmt.Println("deleted:", event.Key)
			return
		}
	}
	// Unordered output:
	// there is docs/a.txt
	// there is docs/old/b.txt
	// there is docs/old/c.txt
	// deleted: docs/a.txt
}

// An application that saves the cursor gets all changes, also those from the time when it did not run.
func ExampleFromCursor() {
	c := connect()
	ctx := context.Background()
	defer c.Close()

	saved := "" // in a file or a database
	for _, greeting := range []string{"good morning", "good evening"} {
		for event, err := range c.WatchKey(ctx, "greeting", client.WithValues(), client.FromCursor(saved)) {
			if err != nil {
				panic(err)
			}
			if event.Kind == client.EventPut {
				fmt.Println(string(event.Value))
			}
			saved = event.Cursor
			if event.Kind == client.EventPut || event.Kind == client.EventSynced {
				break // the application stops
			}
		}

		if _, err := c.Put(ctx, "greeting", []byte(greeting)); err != nil {
			panic(err)
		}
	}
	// Output: good morning
}

// A mirror serves reads from memory.
func ExampleClient_Mirror() {
	c := connect()
	ctx := context.Background()
	defer c.Close()

	docs, err := c.Mirror(ctx, "docs/")
	if err != nil {
		panic(err)
	}
	defer docs.Close()
	for item := range docs.View().List("docs/old/") {
		fmt.Println(item.Key)
	}
	// Output:
	// docs/old/b.txt
	// docs/old/c.txt
}

// An application applies its configuration at the start, and again after each change.
func ExampleMirror_Views() {
	c := connect()
	ctx := context.Background()
	defer c.Close()

	config, err := c.Mirror(ctx, "config/")
	if err != nil {
		panic(err)
	}
	defer config.Close()

	for view, err := range config.Views(ctx) {
		if err != nil {
			panic(err)
		}
		level, ok := view.Get("config/log-level")
		if ok {
			fmt.Println("log level", string(level.Value))
			return
		}
		fmt.Println("log level info")
		if _, err := c.Put(ctx, "config/log-level", []byte("debug")); err != nil { // usually an operator does this
			panic(err)
		}
	}
	// Output:
	// log level info
	// log level debug
}

func ExampleClient_Wait() {
	c := connect()
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	greeting, err := c.Get(ctx, "greeting")
	if err != nil {
		panic(err)
	}
	if _, err := c.Put(ctx, "greeting", []byte("good morning")); err != nil { // usually another client does this
		panic(err)
	}
	greeting, err = c.Wait(ctx, "greeting", greeting.ETag)
	switch {
	case errors.Is(err, client.ErrNotModified):
		fmt.Println("no change within a minute")
	case err != nil:
		panic(err)
	default:
		fmt.Println(string(greeting.Data))
	}
	// Output: good morning
}
