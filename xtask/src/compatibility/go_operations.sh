# Vets and builds the tests of the module in $1/operations, without optimizing them.
set -eu
go -C "$1/operations" vet
go -C "$1/operations" test -c -vet=off -gcflags='all=-N -l -dwarf=false' -o "$PWD/operations.test"
