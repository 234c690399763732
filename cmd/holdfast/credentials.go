package main

import (
	"fmt"
	"os"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// tokenVariable is the environment variable that holds a token. There is no equivalent flag, because other users of
// the machine can see a process's arguments.
const tokenVariable = "HOLDFAST_TOKEN"

// credentialFlags identify the user of a client command.
type credentialFlags struct {
	Cluster   string    `placeholder:"NAME" computed:"the user's only cluster, or this machine's" help:"Name of a cluster set up with holdfast bundle. Supplies the defaults of --server and --certs-dir."`
	CertsDir  directory `placeholder:"DIR" help:"Directory containing ca.crt, to connect over TLS. If it also contains client.crt, that certificate identifies you."`
	TokenFile directory `placeholder:"FILE" computed:"HOLDFAST_TOKEN" help:"File containing a bearer token, for servers that use TLS."`
}

func (f credentialFlags) credentials() credentialFlags { return f }

// connect returns an admin client that presents the user's token and the certificates of identity, if there are any.
// The caller must call disconnect when it is done.
func (f credentialFlags) connect(
	config admin.Config, identity certs.Config,
) (cluster *admin.Client, disconnect func(), err error) {
	if config.Token, err = f.loadToken(); err != nil {
		return nil, nil, err
	}
	return connectAs(identity, config)
}

// connectAs returns an admin client that uses the certificates in identity.Dir, or none if that is empty.
// The caller must call disconnect when it is done.
func connectAs(identity certs.Config, config admin.Config) (cluster *admin.Client, disconnect func(), err error) {
	closeCertificates := func() {}
	if identity.Dir != "" {
		if config.Certificates, err = certs.Open(identity); err != nil {
			return nil, nil, fmt.Errorf("--certs-dir: %w", err)
		}
		closeCertificates = config.Certificates.Close
		config.Transport = nil // the transport of a test cannot present certificates
	}

	if cluster, err = admin.New(config); err != nil {
		closeCertificates()
		return nil, nil, err
	}
	return cluster, func() {
		cluster.Close()
		closeCertificates()
	}, nil
}

// loadToken returns the token from --token-file or, failing that, from the environment. It returns nil if neither is
// set.
func (f credentialFlags) loadToken() (*client.Token, error) {
	var origin string
	var token *client.Token
	switch text := os.Getenv(tokenVariable); {
	case f.TokenFile != "":
		origin = "--token-file"
		token = client.TokenFile(string(f.TokenFile))
	case text != "":
		origin = tokenVariable
		token = client.NewToken(text)
	default:
		return nil, nil
	}

	if err := token.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", origin, err)
	}
	return token, nil
}
