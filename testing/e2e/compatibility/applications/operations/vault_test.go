package operations

import (
	"net"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"
	plugin "github.com/hashicorp/vault-plugin-database-redis"
	"github.com/hashicorp/vault/sdk/database/dbplugin/v5"
)

// openPlugin configures Vault's Redis plugin, as `vault write database/config/NAME` does.
func openPlugin(t *testing.T, user, password string) dbplugin.Database {
	host, port, err := net.SplitHostPort(address)
	check(t, err)
	created, err := plugin.New()
	check(t, err)
	database := created.(dbplugin.Database)
	t.Cleanup(func() { database.Close() })
	_, err = database.Initialize(t.Context(), dbplugin.InitializeRequest{
		Config:           map[string]any{"host": host, "port": port, "username": user, "password": password},
		VerifyConnection: true,
	})
	check(t, err)
	return database
}

func issue(t *testing.T, database dbplugin.Database, password string, statements ...string) string {
	issued, err := database.NewUser(t.Context(), dbplugin.NewUserRequest{
		UsernameConfig: dbplugin.UsernameMetadata{DisplayName: "token", RoleName: "shop"},
		Statements:     dbplugin.Statements{Commands: statements},
		Password:       password,
	})
	check(t, err)
	return issued.Username
}

func rotate(t *testing.T, database dbplugin.Database, user, password string) error {
	_, err := database.UpdateUser(t.Context(), dbplugin.UpdateUserRequest{
		Username: user,
		Password: &dbplugin.ChangePassword{NewPassword: password},
	})
	return err
}

func expectError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Fatalf("%v instead of an error with %q", err, part)
	}
}

func TestVaultIssuesRotatesAndRevokesALogin(t *testing.T) {
	database := openPlugin(t, "admin", "pw-admin")
	user := issue(t, database, "first-secret", `["~shop:*", "+@read", "+@write"]`)
	client, err := logIn(t, user, "first-secret")
	check(t, err)
	_, err = client.Do("SET", "shop:1", "own")
	check(t, err)
	_, err = client.Do("GET", "billing:1")
	expectError(t, err, "NOPERM")

	check(t, rotate(t, database, user, "second-secret"))
	_, err = logIn(t, user, "first-secret")
	expectError(t, err, "WRONGPASS")
	client, err = logIn(t, user, "second-secret")
	check(t, err)
	if value, err := redis.String(client.Do("GET", "shop:1")); value != "own" {
		t.Fatalf("read %q: %v", value, err)
	}

	_, err = database.DeleteUser(t.Context(), dbplugin.DeleteUserRequest{Username: user})
	check(t, err)
	if _, err = client.Do("GET", "shop:1"); err == nil {
		t.Fatal("an open connection outlived its login")
	}
	_, err = logIn(t, user, "second-secret")
	expectError(t, err, "WRONGPASS")
}

func TestVaultIssuesAReaderByDefault(t *testing.T) {
	user := issue(t, openPlugin(t, "admin", "pw-admin"), "secret")
	client, err := logIn(t, user, "secret")
	check(t, err)
	_, err = client.Do("GET", "billing:1")
	check(t, err)
	_, err = client.Do("SET", "billing:1", "x")
	expectError(t, err, "NOPERM")
}

// `vault write -force database/rotate-root/NAME` changes the password of Vault's own user.
func TestVaultRotatesItsOwnPasswordUnlessItIsInTheUsersFile(t *testing.T) {
	database := openPlugin(t, "admin", "pw-admin")
	expectError(t, rotate(t, database, "admin", "rotated"), "cannot be changed")

	root := issue(t, database, "initial", `["~*", "&*", "+@all"]`)
	check(t, rotate(t, openPlugin(t, root, "initial"), root, "rotated"))
	_, err := logIn(t, issue(t, openPlugin(t, root, "rotated"), "secret"), "secret")
	check(t, err)
}
