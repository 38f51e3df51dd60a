package access

// HasTokenHeader marks a request whose client has a token and has not sent it yet. If the request needs
// credentials, a node responds with status 401. It would otherwise use the client's certificate, which may have
// more rights.
const HasTokenHeader = "Clusterkit-Has-Token" //#nosec G101 -- the name of a header

// TokenChallenge is the header WWW-Authenticate with which a node asks for the token.
const TokenChallenge = `Bearer realm="clusterkit"` //#nosec G101 -- it only asks for a credential
