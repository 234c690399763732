// Package api is the client that TestGeneratedGoClient generates from openapi.yaml, in a copy of this directory.
package api

// The generated file imports these packages. Because it is not committed, go mod tidy would remove their modules.
import (
	_ "github.com/oapi-codegen/runtime"
	_ "go.yaml.in/yaml/v3"
)
