services:
    # Pages
    site:
        image: ${MEET_IMAGES:-example}/meet-site:${MEET_VERSION:-unstable}
        restart: ${RESTART_POLICY:-unless-stopped}
        read_only: true
        tmpfs:
            - /run:size=8M,mode=1750,exec
            - /tmp:size=8M,mode=1777,noexec
        ports:
            - '${HTTP_PORT}:8000'
            - '${HTTPS_PORT}:8443'
        volumes:
            - ${CONFIG}/site:/config:Z
            - ${CONFIG}/transcripts:/srv/transcripts:ro,z
        labels:
            service: "meet-site"
        environment:
            - ENABLE_GUESTS
            - TZ
        networks:
            meet.example:
        depends_on:
            - bridge

    # Messages
    chat:
        image: ${MEET_IMAGES:-example}/meet-chat:${MEET_VERSION:-unstable}
        restart: ${RESTART_POLICY:-unless-stopped}
        expose:
            - '${CHAT_PORT:-5200}'
            - '5300'
        networks:
            meet.example:
                aliases:
                    - ${CHAT_SERVER:-chat.meet.example}

    # Video
    bridge:
        image: ${MEET_IMAGES:-example}/meet-bridge:${MEET_VERSION:-unstable}
        ports:
            - '${VIDEO_PORT:-10100}:${VIDEO_PORT:-10100}/udp'
            - '127.0.0.1:${STATUS_PORT:-8800}:8080'
        environment:
            - REPORTS="${REPORTS_URL:-0}"
        depends_on:
            - chat
        networks:
            meet.example:

networks:
    meet.example:
