# Unpacks the sources of django-cacheops into the current directory, for their tests, and installs
# what those need into a virtual environment in `venv`. Their settings come from the directory $1.
set -eu
cp "$1/cacheops_settings.py" .
! cmp -s "$0" installed || exit 0
version=7.2
python3.15 -m venv --clear venv
venv/bin/pip download --quiet --no-deps --no-binary django-cacheops "django-cacheops==$version"
tar xzf "django_cacheops-$version.tar.gz" --strip-components 1
# This release does not support Django 6: some of its tests fail with it, on any server.
venv/bin/pip install --quiet --requirement requirements-test.txt Django==5.2.20 redis==8.2.1 \
    pytest-timeout==2.4.0
cp "$0" installed
