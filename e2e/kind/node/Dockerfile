# A stand-in for kind's node image, and for the images in it. ../node-image.sh builds them.
FROM stand-in/slim AS network
RUN apt-get update -qq && apt-get install -qq -y --no-install-recommends iptables conntrack socat >/dev/null \
    && update-alternatives --set iptables /usr/sbin/iptables-legacy && update-alternatives --set ip6tables /usr/sbin/ip6tables-legacy
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin

FROM network AS program
ARG NAME
COPY bin/$NAME /usr/local/bin/
FROM program AS pause
ENTRYPOINT ["pause"]
FROM program AS versitygw
ENTRYPOINT ["versitygw"]
FROM program AS coredns
COPY Corefile /
# socat answers the liveness probe that kubeadm gives CoreDNS.
RUN printf 'HTTP/1.0 200 OK\r\n\r\n' >/healthy
ENTRYPOINT ["sh", "-c", "socat TCP-LISTEN:8080,fork,reuseaddr 'SYSTEM:read line; cat /healthy' & exec coredns -conf /Corefile"]

FROM network AS node
RUN apt-get install -qq -y --no-install-recommends systemd dbus containerd runc containernetworking-plugins iproute2 procps >/dev/null
COPY bin/kubeadm bin/kubelet bin/kubectl /usr/bin/
COPY entrypoint /
COPY containerd.toml /etc/containerd/config.toml
COPY containerd.conf /etc/systemd/system/containerd.service.d/
COPY kubelet.service /etc/systemd/system/
COPY default-cni.yaml default-storage.yaml /kind/manifests/
COPY import-images every-node.tar control-plane.tar /kind/
# In a privileged container, the masked units would change the machine.
RUN mkdir -p /etc/cni/net.d && kubeadm version -o short >/kind/version && systemctl enable containerd kubelet \
    && printf '[Journal]\nReadKMsg=no\n' >/etc/systemd/journald.conf \
    && systemctl mask systemd-sysctl systemd-binfmt systemd-modules-load systemd-pstore systemd-random-seed \
       systemd-remount-fs systemd-tmpfiles-setup-dev systemd-tmpfiles-setup-dev-early systemd-tmpfiles-setup systemd-logind getty.target \
       fstrim.timer apt-daily.timer apt-daily-upgrade.timer proc-sys-fs-binfmt_misc.automount \
       sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount dev-hugepages.mount tmp.mount
ENV container=docker
STOPSIGNAL SIGRTMIN+3
ENTRYPOINT ["/entrypoint"]
