# Vets and builds the tests of the directory $1. Optimizing them would take longer than they run.
set -eu
go -C "$1" vet
go -C "$1" test -c -vet=off -gcflags='all=-N -l -dwarf=false' -o "$PWD/applications.test"
