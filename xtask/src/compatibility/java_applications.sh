# Downloads the libraries in the pom.xml of the directory $1, and compiles its tests.
set -eu
cmp -s "$1/pom.xml" installed || {
    rm -rf target
    cp "$1/pom.xml" .
    mvn --quiet --batch-mode
    cp pom.xml installed
}
javac --release 25 -Xlint:all,-path,-classfile -Werror -cp 'target/dependency/*' -d . "$1"/*.java
ln -sf "$(command -v java)" java
