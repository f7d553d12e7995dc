# Unpacks the sources of Debian's Redis into the current directory, for their Tcl test suite. apt
# keeps its package lists there too, so that the system's lists do not change.
set -eu
command -v tclsh > /dev/null || { echo "its suite needs tclsh" >&2; exit 1; }
[ ! -f complete ] || exit 0
mkdir -p apt/parts apt/lists/partial
for list in /etc/apt/sources.list /etc/apt/sources.list.d/*; do
    [ ! -f "$list" ] || sed 's/^deb /deb-src /; s/^Types:.*/Types: deb-src/' "$list" > "apt/parts/${list##*/}"
done
apt() {
    apt-get -qq -o Dir::Etc::sourceparts="$PWD/apt/parts" -o Dir::Etc::sourcelist=/dev/null \
        -o Dir::State::lists="$PWD/apt/lists" -o APT::Sandbox::User=root "$@"
}
apt update
apt source --download-only redis
archive=$(ls redis_7.0.*.orig.tar.gz) || { echo "this system's Redis is not 7.0" >&2; exit 1; }
tar xzf "$archive" --strip-components 1
touch complete
