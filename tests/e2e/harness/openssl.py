"""Certificates as another CA makes them, with the `openssl` program."""

import subprocess
from pathlib import Path

NODE = "extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:127.0.0.1"
CLIENT = "extendedKeyUsage=clientAuth"
INTERMEDIATE = "basicConstraints=critical,CA:true\nkeyUsage=keyCertSign,cRLSign"
ELLIPTIC = "ec -pkeyopt ec_paramgen_curve:P-256"


def openssl(folder, line):
    """Runs `openssl LINE` in a folder."""
    done = subprocess.run(["openssl", *line.split()], cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"openssl {line}: {done.stderr}")


def self_signed(folder, file, name):
    """A self-signed pair, which is also a CA."""
    words = f"-newkey {ELLIPTIC} -nodes -subj /CN={name} -addext keyUsage=keyCertSign,cRLSign,digitalSignature"
    openssl(folder, f"req -x509 {words} -keyout {file}.key -out {file}.crt")
    return Path(folder, f"{file}.crt"), Path(folder, f"{file}.key")


def issue(folder, file, name, issuer, extensions, days=30, key=ELLIPTIC):
    """A pair with the common name `name`, signed by the pair `issuer`. With negative `days` it has expired."""
    Path(folder, f"{file}.ext").write_text(extensions + "\n")
    openssl(folder, f"req -new -newkey {key} -nodes -subj /CN={name} -keyout {file}.key -out {file}.csr")
    signer = f"-CA {issuer[0]} -CAkey {issuer[1]} -days {days} -extfile {file}.ext"
    openssl(folder, f"x509 -req -in {file}.csr {signer} -out {file}.crt")
    return Path(folder, f"{file}.crt"), Path(folder, f"{file}.key")


def revocation_list(folder, issuer, *pairs):
    """A version 1 list of these pairs, as `openssl ca` writes it by default."""
    Path(folder, "index.txt").write_text("")
    Path(folder, "ca.cnf").write_text("[ca]\ndefault_ca=own\n[own]\ndatabase=index.txt\ndefault_md=sha256\n")
    signer = f"ca -config ca.cnf -cert {issuer[0]} -keyfile {issuer[1]}"
    for pair in pairs:
        openssl(folder, f"{signer} -revoke {pair[0]}")
    openssl(folder, f"{signer} -gencrl -crldays 1 -out openssl.crl")
    return Path(folder, "openssl.crl")
