terraform {
  # The name under which conda-forge installs the provider kreuzwerker/docker.
  required_providers { docker = { source = "registry.terraform.io/hashicorp/docker" } }
}
variable "host" {}
variable "image" {}
variable "value" { default = "1" }
provider "docker" { host = var.host }

resource "docker_network" "front" {
  name   = "front"
  driver = "overlay"
}
resource "docker_secret" "password" {
  name = "password"
  data = base64encode("secret")
}
resource "docker_config" "settings" {
  name = "settings"
  data = base64encode("config")
}
resource "docker_service" "web" {
  name = "web"
  task_spec {
    container_spec {
      image             = var.image
      command           = ["sh", "-c", "trap exit TERM; httpd; while sleep 1; do :; done"]
      stop_grace_period = "15s"
      env               = { VALUE = var.value }
      secrets {
        secret_id   = docker_secret.password.id
        secret_name = docker_secret.password.name
        file_name   = "password"
      }
      configs {
        config_id   = docker_config.settings.id
        config_name = docker_config.settings.name
        file_name   = "/settings"
      }
    }
    networks_advanced { id = docker_network.front.id }
  }
  mode {
    replicated { replicas = 2 }
  }
  endpoint_spec {
    ports {
      target_port    = 80
      published_port = 8090
    }
  }
  converge_config { timeout = "80s" }
}
