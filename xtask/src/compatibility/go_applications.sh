# Installs Go into `go`, and vets and builds the tests of the directory $1. Optimizing them would
# take longer than they run.
set -eu
cmp -s "$0" installed || {
    micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$PWD/go" \
        go-nocgo=1.26.3
    cp "$0" installed
}
go/bin/go -C "$1" vet
go/bin/go -C "$1" test -c -vet=off -gcflags='all=-N -l -dwarf=false' -o "$PWD/applications.test"
